"""Finds the coroutines that a call has discarded without awaiting them."""

from __future__ import annotations

import gc
import warnings
from typing import Any

from shardloom_call import Call

#: Whether the cycle collector is running. The coroutines that it frees may be those of an earlier call.
_is_collecting = False


def watch_coroutines() -> None:
    # Python calls this function when it frees a coroutine that has never started.
    vars(warnings)["_warn_unawaited_coroutine"] = _on_unawaited
    if _on_collection not in gc.callbacks:
        gc.callbacks.append(_on_collection)


def check_awaited() -> None:
    """Raises TypeError if the running call has discarded a coroutine."""
    if Call.current is not None and Call.current.unawaited:
        raise TypeError(f"{Call.current.unawaited[0]} is async and was called without `await`")


def _on_collection(phase: str, _info: dict[str, int]) -> None:
    global _is_collecting
    _is_collecting = phase == "start"


def _on_unawaited(coroutine: Any) -> None:
    if Call.current is not None and not _is_collecting:
        Call.current.unawaited.append(coroutine.__qualname__)
    else:
        warnings.warn(f"coroutine {coroutine.__qualname__!r} was never awaited", RuntimeWarning, 2)
