"""Timers as both styles of guests have them; each says for itself what it raises."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime, timedelta

from componentize_py_types import Err
from wit_world.imports import calendar
from wit_world.imports import timers as host

from shardloom_text import bytes_of
from shardloom_time import DATES_IN_MILLISECONDS, check_duration, milliseconds

#: The most timers that the host gives at once.
PAGE_TIMERS = 1000


@dataclass(frozen=True)
class Timer:
    """A timer as it is set. Times are in seconds."""

    name: str
    #: When it is due next, since 1970; None where it was set aside: it was refused, or has failed too often.
    due_at: float | None
    #: The time between two runs, where it has several.
    every: float | None
    #: What it calls.
    method: str
    #: What the call brings.
    body: bytes


class Timers:
    """The timers of the call's key.

    What is too large is raised as `invalid`, everything else that is not taken as `failed`; the timers are as before then.
    """

    def __init__(self, invalid: Callable[[str], Exception], failed: Callable[[str], Exception]) -> None:
        self._invalid = invalid
        self._failed = failed

    def set(
        self,
        name: str,
        method: str,
        *,
        after: float | timedelta | None = None,
        at: float | timedelta | datetime | None = None,
        every: float | timedelta | None = None,
        body: str | bytes = b"",
    ) -> None:
        """Sets a timer, in place of the one that the key may have under this name.

        It is due so many seconds `after` this call, `at` a time since 1970 (one that is past is due at once), or again and again,
        with `every` so many seconds in between. In a component of wasi:http the method is a path, with its query, that gets a POST.
        """
        due = _due(after, at, every)
        try:
            host.set(name, due, method, bytes_of(body))
        except Err as refused:
            raise self._refusal(refused) from None

    def repeat(self, name: str, method: str, *, every: str, first: str, zone: str, body: str | bytes = b"") -> None:
        """Sets a timer that goes by the calendar, in place of the one that the key may have under this name.

        `every` is the time between two runs, such as "1 day", "2 weeks", "3 months", "90 minutes" or "P1D". Days and longer units keep
        the time of day in the zone, through daylight saving. A month that is too short has its last day.

        `first` is the first date as the zone's clocks show it: "2031-03-01 03:00", "2031-03-01", or "03:00" for today's. Dates that are
        past are left out. `zone` is a name from the IANA database, such as "Europe/Berlin" or "UTC".
        """
        if not all(isinstance(part, str) for part in [every, first, zone]):
            raise TypeError('a calendar schedule requires three strings, such as every="1 day", first="03:00", zone="Europe/Berlin"')
        try:
            calendar.repeat(name, calendar.Dates(every=every, first=first, zone=zone), method, bytes_of(body))
        except Err as refused:
            raise self._refusal(refused) from None

    def cancel(self, name: str) -> bool:
        """Removes a timer; False where there is none of this name."""
        try:
            return host.cancel(name)
        except Err as refused:
            raise self._refusal(refused) from None

    def all(self) -> list[Timer]:
        """The key's timers, by name."""
        found: list[Timer] = []
        while page := host.list(found[-1].name if found else None, PAGE_TIMERS):
            found += map(shown, page)
        return found

    def _refusal(self, refused: Err) -> Exception:
        match refused.value:
            case host.TimerError_TooLarge(words):
                return self._invalid(words)
            case host.TimerError_Invalid(words):
                return self._failed(words)
            case host.TimerError_QuotaExceeded():
                return self._failed("this shard has no room for more keys")
            case host.TimerError_Closed():
                return self._failed("cannot write after the reply has started")
            case _:
                return refused


def shown(timer: host.Timer) -> Timer:
    """A timer of the host's, with its times in seconds."""
    due_at, every = (None if time is None else time / 1000 for time in [timer.due_at, timer.every])
    return Timer(timer.name, due_at, every, timer.method, timer.body)


def _due(
    after: float | timedelta | None, at: float | timedelta | datetime | None, every: float | timedelta | None
) -> host.Due:
    if isinstance(at, datetime):
        if at.utcoffset() is None:
            raise ValueError("a timer's datetime must have a time zone")
        at = at.timestamp()
    cases: list[tuple[Callable[[int], host.Due], float | timedelta | None]]
    cases = [(host.Due_After, after), (host.Due_At, at), (host.Due_Every, every)]
    given = [(case, time) for case, time in cases if time is not None]
    if len(given) != 1:
        raise TypeError("a timer requires exactly one of after, at or every")
    [(case, time)] = given
    if at is None:
        check_duration(time, "after" if every is None else "every")
    elif not isinstance(at, timedelta) and DATES_IN_MILLISECONDS.start <= at < DATES_IN_MILLISECONDS.stop:
        raise ValueError(f"at is in seconds since 1970, but {at} looks like milliseconds: divide it by 1000")
    return case(milliseconds(time, "a timer"))
