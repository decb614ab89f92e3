"""The response to a request in flight. It can start to arrive while the request's body is being sent."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

from componentize_py_types import Err, Ok
from wit_world.imports import monotonic_clock, types

from .slots import slots
from .waiting import Wait
from .wire import Parts


class PendingResponse:
    """Holds a request slot, which passes to the response's body when the headers arrive."""

    def __init__(self, timeout_ns: int | None, fail: Callable[[Any], Exception], wait: Wait) -> None:
        self._timeout_ns = timeout_ns
        self._fail = fail
        self._wait = wait
        self._received: tuple[types.IncomingResponse, Parts] | None = None
        self._has_ended = False

    async def wait_for_capacity(self, future: types.FutureIncomingResponse, capacity: Any) -> None:
        """Waits until the request's body is writable.

        Buffers the response meanwhile, because a server may stop reading until its own writes proceed.
        """
        while True:
            with ExitStack() as stack:
                inputs, timers = [], []
                if self._received is None:
                    # Until the headers arrive, the host applies the timeout.
                    inputs.append(stack.enter_context(future.subscribe()))
                else:
                    if not self._has_ended:
                        inputs.append(stack.enter_context(self._received[1].subscribe()))
                    if self._timeout_ns is not None:
                        timers.append(stack.enter_context(monotonic_clock.subscribe_duration(self._timeout_ns)))
                await self._wait(capacity, *inputs, *timers)
                if capacity.ready():
                    return
                if any(timer.ready() for timer in timers) and not any(source.ready() for source in inputs):
                    raise self._fail(types.ErrorCode_ConnectionWriteTimeout())
            if self._received is None:
                await self.receive(future)
            else:
                self._has_ended = not self._received[1].prefetch()

    async def receive(self, future: types.FutureIncomingResponse) -> tuple[types.IncomingResponse, Parts]:
        """Waits for the headers. Returns the response and its body."""
        if self._received is None:
            with future.subscribe() as pollable:
                await self._wait(pollable)
            match future.get():
                case Ok(Ok(response)):
                    self._received = response, Parts(response, self._fail, on_release=slots.release)
                case Ok(Err(code)):
                    raise self._fail(code)
                case _:
                    raise self._fail(types.ErrorCode_InternalError("the response was already consumed"))
        return self._received

    def abandon(self) -> None:
        """Frees the slot of a failed request."""
        if self._received is None:
            slots.release()
        else:
            self._received[1].close()
