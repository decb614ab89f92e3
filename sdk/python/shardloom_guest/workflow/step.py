"""The steps of a workflow."""

from __future__ import annotations

import builtins
import inspect
import json
from collections.abc import Awaitable, Callable, Mapping
from datetime import datetime, timedelta
from functools import partial, wraps
from typing import Any, TypeVar, cast, overload
from urllib.parse import quote

from ..classes.durable import Durable
from ..classes.duration import Duration, duration_ms
from ..classes.schema import Converter, checked_json, converter, read_json, type_hints, unchanged
from ..classes.signature import UntypedSignature
from .errors import describe
from .journal import now_ms
from .replay import Replay, StepBody, StepCall, StepRequest

T = TypeVar("T")
F = TypeVar("F", bound=Callable[..., Any])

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


def _guarded(method: F) -> F:
    """Invalid arguments stall the run, because an `except` would take them for a failed step."""

    @wraps(method)
    def guarded(step: Step, /, *args: Any, **kwargs: Any) -> Any:
        try:
            return method(step, *args, **kwargs)
        except Exception as error:
            step._replay.stop(describe(error))
            return step._replay.never()

    return cast(F, guarded)


class _CallStub:
    def __init__(self, start: Callable[..., Awaitable[Any]]) -> None:
        self.__start = start

    def __getattr__(self, method: str) -> Callable[..., Awaitable[Any]]:
        return lambda *args, **kwargs: self.__start(method, args, kwargs)


class Step:
    """The first argument of `run`. A name can be used again, as in a loop."""

    def __init__(self, replay: Replay, signals: Mapping[str, Converter]) -> None:
        self._replay = replay
        self._signals = signals
        #: By function, because resolving an annotation costs more than the rest of a replayed step.
        self._result_types: dict[object, tuple[Any, Converter]] = {}

    @property
    def key(self) -> str:
        """An idempotency key for the running step's requests. It is the same in all attempts."""
        row = self._replay.expect_body("key")
        # The characters that JavaScript's encodeURIComponent keeps.
        name = quote(row["name"], safe="!'()*")
        return f"{self._replay.journal.run['id']}:{name}:{row['count']}"

    @property
    def attempt(self) -> int:
        """The number of the running step's attempt, from 1."""
        return self._replay.expect_body("attempt")["attempts"]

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
    @_guarded
    def do(
        self,
        name: str,
        body: Callable[[], Any],
        *,
        retries: int | None = None,
        backoff: Duration = BACKOFF_S,
        max_backoff: Duration | None = None,
        timeout: Duration = TIMEOUT_S,
        type: Any = None,
    ) -> Awaitable[Any]:
        """Runs a sync or async function at least once. Its result and its writes commit exactly once.

        An exception discards the attempt's writes, and the step is retried with exponential backoff. After a
        `Failure` or the last retry, this raises StepError. The result is converted to `type`, which
        defaults to the body's return annotation. `timeout` can stop a body only at an `await`.

        The last retry stalls the run instead, unless `retries` is given.
        """
        annotation, convert = self._result_type(body) if type is None else (type, converter(type))
        subject = f'the result of the step "{name}"'

        def read(data: bytes | None) -> Any:
            return read_json(data or b"null", convert, subject)

        check_name(name, "step")
        if self._replay.is_repeated and (row := self._replay.settled("do", name)):
            return self._replay.result(row, read)

        def encode(result: object) -> bytes:
            data = checked_json(result, convert, subject)
            if annotation is Any:
                _require_plain(result, subject)
            return b"" if result is None else data

        checked = _checked_body(name, body, encode, retries, backoff, max_backoff, timeout)
        return self._replay.step(StepRequest("do", name, checked), read)

    def _result_type(self, body: Any) -> tuple[Any, Converter]:
        """Returns the return annotation of a body, and its converter."""
        while isinstance(body, partial):
            body = body.func
        if "return" not in getattr(body, "__annotations__", ()) or not inspect.isroutine(body):
            return Any, unchanged
        function = getattr(body, "__func__", body)
        if function not in self._result_types:
            annotation = type_hints(body)["return"]
            self._result_types[function] = annotation, converter(annotation)
        return self._result_types[function]

    @_guarded
    def compensate(
        self,
        name: str,
        body: Callable[[], object],
        *,
        retries: int | None = None,
        backoff: Duration = BACKOFF_S,
        max_backoff: Duration | None = None,
        timeout: Duration = TIMEOUT_S,
    ) -> None:
        """Registers a step that runs if the run fails or is cancelled. Such steps run in reverse order.

        Call it before the step that it undoes, without `await`.
        """
        check_name(name, "step")
        checked = _checked_body(name, body, lambda _: b"", retries, backoff, max_backoff, timeout)
        self._replay.compensate(StepRequest("compensation", name, checked))

    @_guarded
    def patched(self, id: str) -> bool:
        """Guards a change to the steps. It is false in a run that had passed this point before the change."""
        check_name(id, "patch")
        return self._replay.patched(id)

    @_guarded
    def call(self, name: str, *target: builtins.type[Durable] | str, timeout: Duration = TIMEOUT_S) -> Any:
        """Calls another object exactly once: `await step.call("reserve", Stock, "stock", item).reserve(2)`.

        The class is optional. Without a reply within `timeout`, the run stalls.
        """
        return _CallStub(partial(self._call, name, target, timeout))

    @_guarded
    def _call(
        self, name: str, target: tuple[Any, ...], timeout: Duration, method: str, args: Any, kwargs: Any
    ) -> Awaitable[Any]:
        check_name(name, "step")
        signature: Any
        match target:
            case str(workload), str(key):
                signature = UntypedSignature(method)
            case cls, str(workload), str(key):
                signature = cls._shardloom_definition().method(method).signature
            case _:
                raise TypeError("step.call expects a name, an optional class, a workload and a key")
        call = StepCall(workload, key, method, signature.write_arguments(args, kwargs))
        request = StepRequest("call", name, call=call, wake_at=_due_time(timeout, "timeout"))
        return self._replay.step(request, lambda data: signature.read_result(data or b""))

    @_guarded
    def sleep(self, name: str, duration: Duration | datetime) -> Awaitable[None]:
        """Waits for a duration, or until a datetime with a time zone. The run uses no memory meanwhile."""
        check_name(name, "step")
        request = StepRequest("sleep", name, wake_at=_due_time(duration, "the duration of a sleep"))
        return self._replay.step(request, lambda _: None)

    @overload
    def wait_for(self, signal: str, *, timeout: Duration | None = None) -> Awaitable[Any]: ...
    @overload
    def wait_for(self, signal: str, *, timeout: None = None, type: builtins.type[T]) -> Awaitable[T]: ...
    @overload
    def wait_for(self, signal: str, *, timeout: Duration, type: builtins.type[T]) -> Awaitable[T | None]: ...
    @_guarded
    def wait_for(self, signal: str, *, timeout: Duration | None = None, type: Any = None) -> Awaitable[Any]:
        """Returns the value of the oldest signal with this name, or None after `timeout`.

        The value is converted to `type`, which defaults to its type in the class's `signals`. A mismatch
        raises TypeError in `run`, and consumes the signal. Declare `signals` to reject the sender instead.
        """
        check_name(signal, "signal")
        convert = self._signals.get(signal, unchanged) if type is None else converter(type)
        subject = f'the signal "{signal}"'
        wake_at = None if timeout is None else _due_time(timeout, "timeout")
        request = StepRequest("wait", signal, wake_at=wake_at)
        return self._replay.step(request, lambda data: data and read_json(data, convert, subject))


def _checked_body(
    name: str,
    body: Callable[[], Any],
    encode: Callable[[Any], bytes],
    retries: int | None,
    backoff: Duration,
    max_backoff: Duration | None,
    timeout: Duration,
) -> StepBody:
    if not callable(body):
        if inspect.iscoroutine(body):
            body.close()
        raise TypeError(f'the body of the step "{name}" must be a function: write `lambda: ...`')
    if retries is not None and (not isinstance(retries, int) or retries < 0):
        raise ValueError(f"retries must be an integer of at least 0, got {retries!r}")
    backoff_ms, timeout_ms = duration_ms(backoff, "backoff"), duration_ms(timeout, "timeout")
    if max_backoff is None:
        max_backoff = max(MAX_BACKOFF_S, backoff_ms / 1000)
    if not 0 < timeout_ms <= TIMEOUT_S_MAX * 1000:
        raise ValueError(f"the timeout of a step must be from 1 ms to {TIMEOUT_S_MAX} s: split the step")
    count, max_backoff_ms = RETRIES if retries is None else retries, duration_ms(max_backoff, "max_backoff")
    return StepBody(body, encode, count, retries is not None, backoff_ms, max_backoff_ms, timeout_ms)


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


def _require_plain(result: object, subject: str) -> None:
    """Without a type, a dataclass would silently come back as a dict."""

    def reject(value: object) -> None:
        name = value.__class__.__name__
        raise TypeError(f"{subject} contains a {name}: annotate the body's return type, or pass `type=`")

    json.dumps(result, default=reject)
