"""The stubs behind `Client.object`, which turn method calls into requests."""

from __future__ import annotations

import dataclasses
import functools
import json
import logging
import secrets
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Generic, Literal, ParamSpec, TypeVar, cast

from shardloom_errors import BadCall, CallError
from shardloom_feed import Feed
from shardloom_sendable import idempotency_key_of

if TYPE_CHECKING:
    from shardloom_client import Client

P = ParamSpec("P")
R = TypeVar("R")
F = TypeVar("F", bound=Callable[..., Any])

#: Size of a generated idempotency key. With 32 hex digits, a retry gets the stored reply even with a new
#: token.
IDEMPOTENCY_KEY_BYTES = 16


@dataclass(frozen=True)
class Target:
    """An object, and the options of the requests to it."""

    client: Client
    workload: str
    key: str
    #: The description of the class, from `shardloom_guest`. None if the class is not known.
    definition: Any
    headers: Mapping[str, str]
    #: None stands for the workload's timeout.
    timeout: float | None
    idempotency_key: str | None = None
    after: str | None = None
    on_break: Callable[[CallError], object] | None = None


class ObjectStub:
    def __init__(self, target: Target) -> None:
        self.__target = target

    def __getattr__(self, name: str) -> RemoteMethod:
        # Debuggers and notebooks probe for such names.
        if name.startswith("_"):
            raise AttributeError(name)
        return RemoteMethod(self.__target, name)


class RemoteMethod:
    def __init__(self, target: Target, name: str) -> None:
        self.target, self.name = target, name
        definition = target.definition
        self.signature = definition.method(name).signature if definition else _JsonSignature()

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        target = self.target
        if any(name.lower() == "idempotency-key" for name in target.headers):
            _warn_once_of_key_header()
        idempotency_key = target.idempotency_key
        if idempotency_key is None:
            idempotency_key = secrets.token_hex(IDEMPOTENCY_KEY_BYTES)
        reply = target.client.call(
            target.workload,
            target.key,
            self.name,
            self.signature.write_arguments(args, kwargs),
            headers=target.headers,
            idempotency_key=idempotency_key,
            timeout=target.timeout,
        )
        return self.signature.read_result(reply.body)


@functools.cache
def _warn_once_of_key_header() -> None:
    logging.getLogger("shardloom_client").warning(
        "shardloom: ignoring the header idempotency-key of an object: "
        "use with_options(method, idempotency_key=...)"
    )


def _dataclass_fields(value: object) -> dict[str, Any]:
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return dataclasses.asdict(value)
    raise TypeError(
        f"an argument contains a value of type {type(value).__name__}, which is not JSON: "
        "convert it to a string, number, list or dict"
    )


class _JsonSignature:
    """Converts the values of a method whose class is not known."""

    def write_arguments(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> bytes:
        if kwargs:
            raise TypeError("keyword arguments require the object's class; pass them by position")
        return json.dumps(args, separators=(",", ":"), allow_nan=False, default=_dataclass_fields).encode()

    def read_result(self, body: bytes) -> Any:
        try:
            return json.loads(body or b"null")
        except ValueError:
            raise TypeError(
                "the reply is not JSON: use `call` or `follow` for a handler without a class"
            ) from None


@dataclass(frozen=True)
class StateUpdate(Generic[R]):
    """The query's result. It comes first, can come again at any time, and replaces the local state."""

    data: R
    kind: Literal["state"] = "state"


@dataclass(frozen=True)
class EventUpdate:
    """An event, which arrives exactly once and in order, or a hint, which can be lost or repeated."""

    kind: Literal["event", "hint"]
    topic: str
    #: Converted to the event's type, if the class is known.
    data: Any


class Subscription(Generic[R]):
    """A query's result, followed by its events. It resumes after a broken connection."""

    def __init__(self, method: RemoteMethod, feed: Feed) -> None:
        self._method, self._feed = method, feed

    @property
    def last_id(self) -> str | None:
        """The position after the last update. Pass it to `with_options` as `after` to resume."""
        return self._feed.last_id

    def close(self) -> None:
        """Ends the connection and the loop that reads it. Any thread can call this."""
        self._feed.close()

    def __iter__(self) -> Subscription[R]:
        return self

    def __next__(self) -> StateUpdate[R] | EventUpdate:
        try:
            update = next(self._feed)
        except BadCall as error:
            if "shardloom-feed" not in error.detail:
                raise
            # The node's message names a header that a class never sets itself.
            detail = f"{self._method.name} does not allow subscriptions: declare it with @query(events=[...])"
            raise BadCall(error.code, detail, executed=error.executed, status=error.status) from None
        data, definition = update.data, self._method.target.definition
        if update.kind == "state":
            return StateUpdate(
                self._method.signature.read_result(data.encode() if isinstance(data, str) else data)
            )
        if isinstance(data, str):
            data = definition.event(update.topic).decode(data) if definition else json.loads(data)
        return EventUpdate(update.kind, update.topic, data)

    def __enter__(self) -> Subscription[R]:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def subscribe(query: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> Subscription[R]:
    """Subscribes to a query that declares events: `for update in subscribe(room.history): ...`."""
    method = _remote(query)
    target, arguments = method.target, method.signature.write_arguments(args, kwargs).decode()
    feed = target.client.follow(
        target.workload,
        target.key,
        method.name,
        params={} if arguments == "[]" else {"args": arguments},
        headers=target.headers,
        after=target.after,
        on_break=target.on_break,
    )
    return Subscription(method, feed)


def with_options(
    method: F,
    *,
    idempotency_key: str | None = None,
    timeout: float | None = None,
    after: str | None = None,
    on_break: Callable[[CallError], object] | None = None,
) -> F:
    """Returns a method with other options: `with_options(account.pay, idempotency_key="o-1")(900)`.

    `after` and `on_break` apply to `subscribe`, as they do to `Client.follow`.
    """
    remote = _remote(method)
    options: dict[str, Any] = {
        "idempotency_key": idempotency_key_of(idempotency_key),
        "timeout": timeout,
        "after": after,
        "on_break": on_break,
    }
    given = {name: value for name, value in options.items() if value is not None}
    return cast(F, RemoteMethod(dataclasses.replace(remote.target, **given), remote.name))


def _remote(method: object) -> RemoteMethod:
    if not isinstance(method, RemoteMethod):
        raise TypeError(f"expected a method of `client.object(...)`, without calling it; got {method!r}")
    return method
