"""The asyncio event loop of `async def` handlers. It waits on WASI pollables instead of sockets.

Each call gets a new loop, so no task or timer of one call can run in another call's transaction.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from concurrent import futures
from typing import Any, TypeVar

from shardloom_call import Call

try:
    from wit_world.imports import monotonic_clock, poll
except ImportError:
    # The component sends no requests, so it waits only for timers.
    monotonic_clock = poll = None

T = TypeVar("T")


class _Selector:
    def __init__(self) -> None:
        #: The pollables that each future waits for. One of them is enough to complete it.
        self.pollables: dict[asyncio.Future[None], tuple[Any, ...]] = {}

    def select(self, timeout: float | None) -> list[asyncio.Future[None]]:
        """Waits for at most `timeout` seconds. Returns the futures whose pollables are ready."""
        if not self.pollables:
            if timeout is None:
                raise RuntimeError("deadlock: the handler is waiting, but no timer or request is pending")
            if timeout > 0:
                time.sleep(timeout)
            return []
        waiters = [waiter for waiter, group in self.pollables.items() for _ in group]
        pollables = [pollable for group in self.pollables.values() for pollable in group]
        if timeout is None:
            ready = poll.poll(pollables)
        elif timeout == 0:
            ready = [index for index, pollable in enumerate(pollables) if pollable.ready()]
        else:
            with monotonic_clock.subscribe_duration(round(timeout * 1e9)) as timer:
                ready = poll.poll([*pollables, timer])
        return [waiters[index] for index in ready if index < len(waiters)]


class EventLoop(asyncio.BaseEventLoop):
    """Implements the three hooks of asyncio's own loop, which provides tasks, timers and cancellation."""

    def __init__(self) -> None:
        super().__init__()
        self.selector = self._selector = _Selector()

    def _process_events(self, ready: list[asyncio.Future[None]]) -> None:
        for future in ready:
            if not future.done():
                future.set_result(None)

    def _write_to_self(self) -> None:
        """Does nothing, because no other thread can wake the loop."""

    def run_in_executor(  # type: ignore[override]
        self, executor: Any, func: Callable[..., Any], *args: Any
    ) -> asyncio.Future[Any]:
        """Runs the function immediately, because a component has no threads."""
        future = self.create_future()
        try:
            future.set_result(func(*args))
        except Exception as error:
            future.set_exception(error)
        return future


async def wait_until_ready(*pollables: Any) -> None:
    loop = asyncio.get_running_loop()
    if not isinstance(loop, EventLoop):
        raise RuntimeError("aiofetch works only in an `async def` handler")
    future = loop.create_future()
    loop.selector.pollables[future] = pollables
    try:
        await future
    finally:
        del loop.selector.pollables[future]


def run(awaitable: Awaitable[T]) -> T:
    """Like `asyncio.run`: waits for the result, then cancels the remaining tasks.

    A call commits whole or not at all. It therefore fails if a task has raised an exception that no code has
    seen, or has written and not finished.
    """
    if asyncio._get_running_loop() is not None:
        # Only tests get here: they run a handler's query inside its task, and loops cannot nest.
        with futures.ThreadPoolExecutor(1) as executor:
            return executor.submit(lambda: run(awaitable)).result()
    loop = EventLoop()
    tasks: list[asyncio.Task[Any]] = []
    writers: set[asyncio.Task[Any] | None] = set()

    def create_task(loop: asyncio.AbstractEventLoop, coroutine: Any, **options: Any) -> asyncio.Task[Any]:
        tasks.append(asyncio.Task(coroutine, loop=loop, **options))
        return tasks[-1]

    loop.set_task_factory(create_task)
    if Call.current is not None:
        Call.current.on_write = lambda: writers.add(asyncio.current_task(loop))
    try:
        result = loop.run_until_complete(awaitable)
        for task in tasks:
            # asyncio clears this flag when code retrieves the exception.
            if task._log_traceback:
                task.result()
            # Python 3.10, which only tests use, does not report a pending cancellation.
            if task in writers and not task.done() and not getattr(task, "cancelling", int)():
                name = getattr(task.get_coro(), "__qualname__", task.get_name())
                raise TypeError(f"the task {name} has written, but not finished before its call: await it")
        return result
    finally:
        try:
            _cancel_tasks(loop)
            loop.run_until_complete(loop.shutdown_asyncgens())
        finally:
            loop.close()


def _cancel_tasks(loop: EventLoop) -> None:
    while tasks := asyncio.all_tasks(loop):
        for task in tasks:
            task.cancel()
        loop.run_until_complete(asyncio.wait(tasks))
