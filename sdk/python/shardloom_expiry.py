"""Values that are gone after a time, as both styles of guests have them.

The host's function is given by the module `expiry` of each style: so a component imports the interface only if it uses that.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta

from shardloom_time import check_duration, milliseconds

#: Writes the value of a key that is gone so many milliseconds later: in a bucket, by its name, or in the state.
Write = Callable[[str | None, bytes, bytes, int], None]


@dataclass(frozen=True)
class Expiry:
    """A time after which a value is gone; `expiry.after` makes it."""

    _write: Write
    _after: int

    @staticmethod
    def of(write: Write, time: float | timedelta) -> Expiry:
        """That of so many seconds, or of a timedelta."""
        check_duration(time, "a TTL")
        return Expiry(write, milliseconds(time, "a TTL"))

    @staticmethod
    def write(given: Expiry, bucket: str | None, key: bytes, value: bytes) -> None:
        """Writes a value that is gone after the time that the handler has given for it."""
        if not isinstance(given, Expiry):
            raise TypeError(f"a TTL must be created with `expiry.after(SECONDS)`, got {type(given).__name__}")
        given._write(bucket, key, value, given._after)
