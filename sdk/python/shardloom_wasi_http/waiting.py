"""Lets one implementation serve both the blocking and the async API.

I/O is written as coroutines that take a `Wait`. With `block` they never suspend, so they need no event loop.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, TypeVar, cast

from wit_world.imports import poll

T = TypeVar("T")

#: Waits until one of its arguments, which are wasi:io pollables, is ready.
Wait = Callable[..., Awaitable[None]]


async def block(*pollables: Any) -> None:
    poll.poll(list(pollables))


def run_blocking(coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine that waits only with `block`."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        return cast(T, stop.value)
    coroutine.close()
    raise RuntimeError("a blocking request cannot await: use aiofetch for an async body")
