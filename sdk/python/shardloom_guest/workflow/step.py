"""The steps of a workflow."""

from __future__ import annotations

import builtins
import inspect
import json
from collections.abc import Awaitable, Callable, Mapping
from datetime import datetime, timedelta
from functools import partial
from typing import Any, TypeVar, overload

from ..classes.duration import Duration, duration_ms
from ..classes.schema import Converter, checked_json, converter, read_json, type_hints, unchanged
from .journal import now_ms
from .turn import RetryPolicy, Turn

T = TypeVar("T")

#: Characters in the name of a step or signal, which is part of a row key and of `step.key`.
NAME_CHARS_MAX = 128
#: With the default backoff, covers an outage of 31 s.
RETRIES = 5
#: Seconds before the first retry, and the most between two attempts.
BACKOFF_S = 1
MAX_BACKOFF_S = 300
#: Seconds per attempt. It must expire before the call's 15 minutes do, or the attempt is not counted.
TIMEOUT_S = 600
TIMEOUT_S_MAX = 840


class Step:
    """The first argument of `run`. Await one step at a time. A name can be used again, as in a loop."""

    def __init__(self, turn: Turn, signals: Mapping[str, Converter]) -> None:
        self._turn = turn
        self._signals = signals

    @property
    def key(self) -> str:
        """An idempotency key for the running step's requests. It is the same in all attempts."""
        return self._turn.key()

    @property
    def attempt(self) -> int:
        """The number of the running step's attempt, from 1."""
        return self._turn.running("attempt")["attempts"]

    @overload
    def do(
        self,
        name: str,
        body: Callable[[], Awaitable[T]],
        *,
        retries: int = ...,
        backoff: Duration = ...,
        max_backoff: Duration = ...,
        timeout: Duration = ...,
        type: builtins.type[T] = ...,
    ) -> Awaitable[T]: ...
    @overload
    def do(
        self,
        name: str,
        body: Callable[[], T],
        *,
        retries: int = ...,
        backoff: Duration = ...,
        max_backoff: Duration = ...,
        timeout: Duration = ...,
        type: builtins.type[T] = ...,
    ) -> Awaitable[T]: ...
    def do(
        self,
        name: str,
        body: Callable[[], Any],
        *,
        retries: int = RETRIES,
        backoff: Duration = BACKOFF_S,
        max_backoff: Duration | None = None,
        timeout: Duration = TIMEOUT_S,
        type: Any = None,
    ) -> Awaitable[Any]:
        """Runs a sync or async function at least once. Its result and its writes commit exactly once.

        An exception discards the attempt's writes, and the step is retried with exponential backoff. After a
        `Failure` or the last retry, this raises StepError. The result is converted to `type`, which
        defaults to the body's return annotation. `timeout` can stop a body only at an `await`.
        """
        check_name(name, "step")
        if not callable(body):
            if inspect.iscoroutine(body):
                body.close()
            raise TypeError(f'the body of the step "{name}" must be a function: write `lambda: ...`')
        if not isinstance(retries, int) or retries < 0:
            raise ValueError(f"retries must be an integer of at least 0, got {retries!r}")
        backoff_ms = duration_ms(backoff, "backoff")
        if max_backoff is None:
            max_backoff = max(MAX_BACKOFF_S, backoff_ms / 1000)
        policy = RetryPolicy(
            retries, backoff_ms, duration_ms(max_backoff, "max_backoff"), duration_ms(timeout, "timeout")
        )
        if not 0 < policy.timeout_ms <= TIMEOUT_S_MAX * 1000:
            raise ValueError(f"the timeout of a step must be from 1 ms to {TIMEOUT_S_MAX} s: split the step")
        annotation = _return_annotation(body) if type is None else type
        convert, subject = converter(annotation), f'the result of the step "{name}"'

        def encode(result: object) -> bytes:
            data = checked_json(result, convert, subject)
            if annotation is Any:
                _require_plain(result, subject)
            return b"" if result is None else data

        advance = partial(self._turn.do, body, encode, policy)
        return self._turn.start(
            name, "do", advance, lambda data: read_json(data or b"null", convert, subject)
        )

    def sleep(self, name: str, duration: Duration | datetime) -> Awaitable[None]:
        """Waits for a duration, or until a datetime with a time zone. The run uses no memory meanwhile."""
        check_name(name, "step")
        advance = partial(self._turn.sleep, _due_time(duration, "the duration of a sleep"))
        return self._turn.start(name, "sleep", advance, lambda _: None)

    @overload
    def wait_for(self, signal: str, *, timeout: Duration | None = None) -> Awaitable[Any]: ...
    @overload
    def wait_for(self, signal: str, *, timeout: None = None, type: builtins.type[T]) -> Awaitable[T]: ...
    @overload
    def wait_for(self, signal: str, *, timeout: Duration, type: builtins.type[T]) -> Awaitable[T | None]: ...
    def wait_for(self, signal: str, *, timeout: Duration | None = None, type: Any = None) -> Awaitable[Any]:
        """Returns the value of the oldest signal with this name, or None after `timeout`.

        The value is converted to `type`, which defaults to its type in the class's `signals`. A mismatch
        raises TypeError in `run`, and consumes the signal. Declare `signals` to reject the sender instead.
        """
        check_name(signal, "signal")
        convert = self._signals.get(signal, unchanged) if type is None else converter(type)
        subject = f'the signal "{signal}"'
        advance = partial(self._turn.wait, None if timeout is None else _due_time(timeout, "timeout"))
        return self._turn.start(
            signal, "wait", advance, lambda data: data and read_json(data, convert, subject)
        )


def check_name(name: str, kind: str) -> None:
    if not isinstance(name, str) or not 1 <= len(name) <= NAME_CHARS_MAX:
        raise ValueError(f"the name of a {kind} must be a string of 1 to {NAME_CHARS_MAX} characters")


def _due_time(when: Duration | datetime, subject: str) -> int:
    if isinstance(when, timedelta):
        when = when.total_seconds()
    if not isinstance(when, datetime):
        # A replay computes `deadline - now` again, which may be negative by then.
        return now_ms() + duration_ms(when if isinstance(when, str) else max(when, 0), subject)
    if when.utcoffset() is None:
        raise ValueError("the end of a sleep must have a time zone")
    return round(when.timestamp() * 1000)


def _return_annotation(body: Any) -> Any:
    while isinstance(body, partial):
        body = body.func
    if "return" not in getattr(body, "__annotations__", ()) or not inspect.isroutine(body):
        return Any
    return type_hints(body)["return"]


def _require_plain(result: object, subject: str) -> None:
    """Without a type, a dataclass would silently come back as a dict."""

    def reject(value: object) -> None:
        name = value.__class__.__name__
        raise TypeError(f"{subject} contains a {name}: annotate the body's return type, or pass `type=`")

    json.dumps(result, default=reject)
