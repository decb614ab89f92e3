"""Shows a handler under test the time of its world: by `time.time`, `datetime.now`, and their like."""

from __future__ import annotations

import datetime
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

_machine_ns = time.time_ns
_machine_datetime = datetime.datetime
#: In milliseconds since 1970, while a handler runs.
_shown: int | None = None


@contextmanager
def showing(now: int) -> Iterator[None]:
    """Has the clocks show this time."""
    global _shown
    _shown = now
    try:
        yield
    finally:
        _shown = None


def _time_ns() -> int:
    return _machine_ns() if _shown is None else _shown * 1_000_000


class _SameInstances(type):
    """Has the class below stand for the one of the standard library."""

    def __instancecheck__(cls, instance: Any) -> bool:
        return isinstance(instance, _machine_datetime) if cls is _Datetime else super().__instancecheck__(instance)


class _Datetime(_machine_datetime, metaclass=_SameInstances):
    """That of the standard library asks the system, whatever `time.time` says."""

    @classmethod
    def now(cls, tz: datetime.tzinfo | None = None) -> Any:
        return cls.fromtimestamp(time.time(), tz)

    @classmethod
    def utcnow(cls) -> Any:
        return cls.now(datetime.timezone.utc).replace(tzinfo=None)


def _by_default(function: Callable[..., Any], before: int, now: Callable[[], object]) -> Callable[..., Any]:
    """A function that asks the system where it is given no time, behind so many other arguments."""
    return lambda *given: function(*given[:before], now()) if given[before:] in ((), (None,)) else function(*given)


def install() -> None:
    """To be called before the handler is imported, which may take these names for its own."""
    time.time_ns = _time_ns
    time.time = lambda: _time_ns() / 1e9
    for name in ["ctime", "gmtime", "localtime"]:
        setattr(time, name, _by_default(getattr(time, name), 0, time.time))
    for name, before in [("asctime", 0), ("strftime", 1)]:
        setattr(time, name, _by_default(getattr(time, name), before, time.localtime))
    _Datetime.__name__ = _Datetime.__qualname__ = _Datetime.__module__ = "datetime"
    datetime.datetime = _Datetime  # type: ignore[misc]
