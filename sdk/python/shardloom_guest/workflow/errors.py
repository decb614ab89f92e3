"""The errors of steps, and their form in the journal."""

from __future__ import annotations

from collections.abc import Iterator

import shardloom_log as log

#: Characters of a stored error: enough for a message, and small beside the row limit.
ERROR_CHARS_MAX = 2000
#: Bytes of JSON in the input, a step's result or the run's result. Each replay parses them again.
VALUE_BYTES_MAX = 1 << 20


class StepError(Exception):
    """A step has failed for good. Unless `run` catches this, the run fails."""

    def __init__(
        self, step: str, reason: str, code: str = "failed", cause: dict[str, str] | None = None
    ) -> None:
        super().__init__(failure_of(step) + reason)
        #: The step's name.
        self.step = step
        #: The error of its last attempt, such as `ValueError: no stock`.
        self.reason = reason
        #: `invalid`, `not-found`, `conflict` or `failed` for a `Failure`, or `retries` if none were left.
        self.code = code
        #: The `name`, the `message` and any `code` of that error.
        self.cause = cause and cause.copy()


def failure_of(step: str) -> str:
    """Returns the start of a StepError's message."""
    return f'step "{step}" failed: '


def check_size(data: bytes, subject: str) -> bytes:
    if len(data) > VALUE_BYTES_MAX:
        raise TypeError(f"{subject} is {len(data)} bytes of JSON; the limit is {VALUE_BYTES_MAX}")
    return data


def shorten(text: str) -> str:
    return _well_formed(text[:ERROR_CHARS_MAX])


def describe(error: BaseException) -> str:
    return shorten(f"{type(error).__name__}: {error}")


def trace(error: BaseException) -> str:
    return _well_formed(log.described(error)) if isinstance(error, Exception) else describe(error)


def cause_of(error: BaseException) -> dict[str, str]:
    cause = {"name": type(error).__name__, "message": str(error), "code": getattr(error, "code", None)}
    return {field: shorten(text) for field, text in cause.items() if isinstance(text, str)}


def chain_of(error: BaseException | None) -> Iterator[BaseException]:
    """Yields an error and its causes. API clients wrap the host's errors in their own."""
    seen = set()
    while error is not None and id(error) not in seen:
        yield error
        seen.add(id(error))
        error = error.__cause__ or error.__context__


def _well_formed(text: str) -> str:
    """Replaces unpaired surrogates, which the log and other JSON parsers reject."""
    return text.encode(errors="replace").decode()
