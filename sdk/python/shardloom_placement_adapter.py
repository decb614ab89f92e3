"""Adapts a project's `shard_of`, `pool_of` or `weigh` to its WIT world. Runs inside the component."""

from __future__ import annotations

import gc
import io
import sys
import time
import traceback
from collections.abc import Callable
from importlib import import_module
from typing import Any, NoReturn

from shardloom_late import import_early

U32_MAX = 0xFFFF_FFFF
WEIGHT_MAX = 1_000_000_000
#: Where the build mounts the project directory.
PROJECT = "/0/"
CLOCKS = ["time", "time_ns", "monotonic", "monotonic_ns", "perf_counter", "perf_counter_ns"]


def shard_function(module: str) -> type:
    """Returns the class that implements the `shard-function` world."""
    shard_of = _load(module, "shard_of")

    class WitWorld:
        def shard_of(self, key: str, shard_count: int) -> int:
            shard = shard_of(key, shard_count)
            if not isinstance(shard, int):
                raise TypeError(f"shard_of returned {shard!r}, which is not a shard number")
            # The node reports a shard that is out of range, which is more useful than a trap.
            return shard if 0 <= shard <= U32_MAX else U32_MAX

    # A deploy makes this call too, but a node cannot show the message of an exception.
    WitWorld().shard_of("", 1)
    _finish_build()
    return WitWorld


def pool_function(module: str) -> type:
    """Returns the class that implements the `pool-function` world."""
    pool_of = _load(module, "pool_of")

    class WitWorld:
        def pool_of(self, key: str) -> str:
            pool = pool_of(key)
            if not isinstance(pool, str):
                raise TypeError(f'pool_of returned {pool!r}; it must return the name of a pool, or ""')
            return pool

    # Report common mistakes during the build, because a node cannot show the message of an exception.
    WitWorld().pool_of("")
    _finish_build()
    return WitWorld


def weigher(module: str) -> type:
    """Returns the class that implements the `shard-weigher-v2` world."""
    from componentize_py_types import Err

    weigh = _load(module, "weigh")

    class WitWorld:
        def weigh_shards(self, shards: list[Any], config: list[tuple[str, str]]) -> list[int]:
            try:
                return [_rounded(weight, index) for index, weight in enumerate(weigh(shards, dict(config)))]
            except Exception as error:
                raise Err(_describe(error)) from None

    _finish_build()
    return WitWorld


def _load(module: str, name: str) -> Callable[..., Any]:
    function: Callable[..., Any] | None = getattr(import_module(module), name, None)
    if function is None:
        raise ImportError(f"{module}.py must define the function {name}")
    # A component has no files, so imports inside functions must be loaded now.
    files = {key: getattr(value, "__file__", None) or "" for key, value in list(sys.modules.items())}
    own = {key for key, file in files.items() if file.startswith(PROJECT)}
    import_early({key for key in own if not key.startswith("shardloom_")}, set(), set(), lambda *_: None)
    # Reading the clock would trap without a message.
    for clock in CLOCKS:
        setattr(time, clock, _no_clock)
    return function


def _no_clock() -> NoReturn:
    raise RuntimeError("the clock is not available: the result must depend only on the arguments")


class _DiscardedOutput(io.TextIOBase):
    def write(self, text: str) -> int:
        return len(text)


def _finish_build() -> None:
    # There is no log, and writing to the real streams would trap.
    sys.stdout = sys.stderr = _DiscardedOutput()
    # A collection that visited the objects of the build would use up the fuel of a call.
    gc.collect()
    gc.freeze()


def _rounded(weight: object, index: int) -> int:
    if isinstance(weight, int | float) and 0 <= weight <= WEIGHT_MAX:
        return int(weight + 0.5)
    raise ValueError(f"the weight at index {index} is {weight!r}; it must be a number from 0 to {WEIGHT_MAX}")


def _describe(error: Exception) -> str:
    """Formats an exception with the innermost line of the project that it passed through."""
    location = ""
    for frame, line in traceback.walk_tb(error.__traceback__):
        file = frame.f_code.co_filename
        if file.startswith(PROJECT) and file != __file__:
            location = f" ({file.removeprefix(PROJECT)}:{line})"
    return f"{type(error).__name__}: {error}{location}"
