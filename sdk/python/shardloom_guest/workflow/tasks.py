"""Runs the coroutines of a turn, and disposes of them without effects.

Python cannot free a suspended coroutine without running its `except`, `finally` and `with` blocks. They
therefore run at a chosen point, while the host's functions are blocked, and their outcome is ignored.
"""

from __future__ import annotations

import asyncio
import sys
import warnings
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, redirect_stderr, redirect_stdout, suppress
from io import StringIO
from typing import Any

from shardloom_event_loop import EventLoop

from ..classes.host_block import EFFECTS, blocked


def new_loop() -> asyncio.AbstractEventLoop:
    loop = EventLoop()
    loop.set_task_factory(_create_task)
    # An abandoned task is not an error.
    loop.set_exception_handler(lambda *_: None)
    return loop


@contextmanager
def running_loop(loop: asyncio.AbstractEventLoop | None) -> Iterator[None]:
    """Replaces the running loop. Only an async test has one."""
    outer = asyncio._get_running_loop()
    asyncio._set_running_loop(loop)
    try:
        yield
    finally:
        asyncio._set_running_loop(outer)


def run_until_idle(loop: Any) -> None:
    """Runs the tasks until all of them wait."""
    while loop._ready:
        loop.stop()
        loop.run_forever()


async def finish_requests(loop: Any) -> None:
    """Waits until no other task can run, or is waiting for the network."""
    while loop._ready or loop.selector.pollables:
        if loop._ready:
            await asyncio.sleep(0)
        else:
            await asyncio.wait(loop.selector.pollables, return_when=asyncio.FIRST_COMPLETED)


def close_loop(loop: asyncio.AbstractEventLoop) -> None:
    """Abandons the remaining tasks."""
    # Without a running loop and task, asyncio's functions would raise instead of suspending, and a retry loop
    # around them would never end.
    with _without_effects(), running_loop(loop):
        for task in asyncio.all_tasks(loop):
            asyncio._enter_task(loop, task)
            _close([task])
            asyncio._leave_task(loop, task)
        # Any task that is left was created just now, and has not started.
        _close(asyncio.all_tasks(loop))
        loop.close()


def abandon_tasks(keep: set[asyncio.Task[Any]]) -> None:
    """Stops all other tasks for good. Unlike cancellation, this cannot be caught and ignored."""
    with _without_effects():
        _close(asyncio.all_tasks() - keep)
        # Their cleanup code may have created more.
        _close(asyncio.all_tasks() - keep)


def pending_timeouts(loop: Any) -> set[asyncio.TimerHandle]:
    """Returns the loop's timers, on which `asyncio.sleep`, `wait_for` and `timeout` are built."""
    return {timer for timer in loop._scheduled if not timer.cancelled()}


def _create_task(loop: asyncio.AbstractEventLoop, coroutine: Any, **options: Any) -> asyncio.Task[Any]:
    return asyncio.Task(_own([coroutine]), loop=loop, **options)


async def _own(holder: list[Any]) -> Any:
    """Holds the only reference to a coroutine, so that closing frees it even if it ignores GeneratorExit."""
    return await holder.pop()


def _close(tasks: Iterable[asyncio.Task[Any]]) -> None:
    for task in tasks:
        with suppress(BaseException):
            task.get_coro().close()


@contextmanager
def _without_effects() -> Iterator[None]:
    hook, sys.unraisablehook = sys.unraisablehook, lambda _: None
    try:
        with blocked(EFFECTS, "the workflow is suspended"), warnings.catch_warnings():
            warnings.simplefilter("ignore")
            with redirect_stdout(StringIO()), redirect_stderr(StringIO()):
                yield
    finally:
        sys.unraisablehook = hook
