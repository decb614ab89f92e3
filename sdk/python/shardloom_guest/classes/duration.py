"""Parses durations."""

from __future__ import annotations

import re
from datetime import timedelta

from shardloom_time import check_duration, milliseconds

#: Seconds, a timedelta, or text such as `"500ms"`, `"15m"` or `"1h 30m"`.
Duration = float | timedelta | str

_UNIT_SECONDS = {"ms": 0.001, "s": 1, "m": 60, "h": 3600, "d": 86_400, "w": 604_800}
_PART = r"\s*(\d+(?:\.\d+)?)\s*(ms|[smhdw])"


def duration_ms(duration: Duration, subject: str) -> int:
    if isinstance(duration, str):
        if not re.fullmatch(rf"(?:{_PART})+\s*", duration):
            raise ValueError(
                f'{subject} must be a duration such as "500ms", "30s", "15m" or "7d", got {duration!r}'
            )
        duration = sum(float(number) * _UNIT_SECONDS[unit] for number, unit in re.findall(_PART, duration))
    else:
        check_duration(duration, subject)
    return milliseconds(duration, subject)


def duration_s(duration: Duration, subject: str) -> float:
    return duration_ms(duration, subject) / 1000
