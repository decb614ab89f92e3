"""Times as guests give them: numbers of seconds, or timedelta."""

from __future__ import annotations

from datetime import timedelta

#: What a time of the host has room for.
MILLISECONDS_MAX = 2**64 - 1
#: Numbers in these ranges are dates from 2001 to 2286, in seconds or milliseconds.
DATES_IN_SECONDS, DATES_IN_MILLISECONDS = range(10**9, 10**10), range(10**12, 10**13)


def check_duration(time: float | timedelta, subject: str) -> None:
    """Raises ValueError for a date that was passed as a duration, which would exceed 30 years."""
    if isinstance(time, timedelta):
        return
    if any(dates.start <= time < dates.stop for dates in [DATES_IN_SECONDS, DATES_IN_MILLISECONDS]):
        raise ValueError(f"{subject} is a duration, but {time} looks like a point in time: subtract time.time()")


def milliseconds(time: float | timedelta, what: str) -> int:
    """A time as the host takes it; `what` it is for is told where it cannot be."""
    seconds = time.total_seconds() if isinstance(time, timedelta) else time
    found = round(seconds * 1000)
    if not 0 <= found <= MILLISECONDS_MAX:
        raise ValueError(f"{seconds} seconds is out of range for {what}")
    return found
