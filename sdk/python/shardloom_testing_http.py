"""wasi:http 0.2 and wasi:keyvalue: what `shardloom_testing` has for components of wasi:http."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, MutableMapping
from dataclasses import dataclass, field
from typing import Any

from shardloom_testing_pipe import Declined, Value, pipe, text

WRITE_BYTES_MAX = 64 * 1024
#: What the host says of state that is used too late.
RESPONSE_BEGUN = "the call's transaction ended when the response headers were sent: access state before starting the response"
#: Headers that are the host's to set.
FORBIDDEN = {"connection", "host", "http2-settings", "keep-alive", "proxy-connection", "transfer-encoding", "upgrade"}
METHODS = ["Get", "Head", "Post", "Put", "Delete", "Connect", "Options", "Trace", "Patch"]


@dataclass(frozen=True)
class Err(Exception):
    """As the bindings have it: what an import raises."""

    value: Any


@dataclass
class Ok:
    """As the bindings have it."""

    value: Any


@dataclass
class Other:
    """The case of an error that has words."""

    value: str


class Owned:
    """A handle of the host's, which is given back at the end of a block."""

    def __enter__(self) -> Any:
        return self

    def __exit__(self, *_: object) -> None:
        pass


class Pollable(Owned):
    """The pollable of a mock stream or response, which is always ready."""

    def ready(self) -> bool:
        return True

    def block(self) -> None:
        pass


class PendingTimer(Owned):
    """A timeout that is polled together with mocks, and so never expires first."""

    def ready(self) -> bool:
        return False


@dataclass
class KeyResponse:
    """As the bindings have it."""

    keys: list[str]
    cursor: str | None


class Values(MutableMapping[Any, bytes]):
    """The values of a bucket, or those outside of buckets, as the last call has seen them."""

    def __init__(self, bucket: str | None) -> None:
        self._bucket = bucket

    def __getitem__(self, key: str | bytes) -> bytes:
        if (value := pipe.ask("get", self._bucket, key)[0]) is None:
            raise KeyError(key)
        return value

    def __setitem__(self, key: str | bytes, value: bytes) -> None:
        pipe.ask("set", self._bucket, key, value)

    def __delitem__(self, key: str | bytes) -> None:
        pipe.ask("delete", self._bucket, key)

    def __iter__(self) -> Iterator[Any]:
        own = None if self._bucket is None else self._bucket.encode()
        return iter([key if own is None else text(key) for bucket, key, _ in pipe.rows(3, "values") if bucket == own])

    def __len__(self) -> int:
        return sum(1 for _ in self)

    def __repr__(self) -> str:
        return repr(dict(self))


@dataclass
class Buckets:
    """All buckets of a world."""

    #: Whether writes are refused for want of room.
    full: bool = False
    #: Whether the transaction has ended, with the head of a response that is streamed.
    closed: bool = False

    @property
    def rows(self) -> dict[str, Values]:
        """Those that have something in them, by their names."""
        return {text(name): Values(text(name)) for name, _, _ in pipe.rows(3, "values") if name is not None}

    def open(self, name: str) -> Bucket:
        _ask("open", name)
        return Bucket(self, name)


class Bucket(Owned):
    """As the bindings have it."""

    def __init__(self, buckets: Buckets, name: str) -> None:
        self._buckets = buckets
        self._name = name

    def ask(self, word: str, *values: Value) -> list[bytes | None]:
        if self._buckets.closed:
            raise Err(Other(RESPONSE_BEGUN))
        if self._buckets.full and word in ("set", "add"):
            raise Err(Other("the workload's state quota on this shard is exceeded"))
        return _ask(word, self._name, *values)

    def get(self, key: str) -> bytes | None:
        return self.ask("get", _text(key))[0]

    def set(self, key: str, value: bytes) -> None:
        self.ask("set", _text(key), bytes(value))

    def delete(self, key: str) -> None:
        self.ask("delete", _text(key))

    def exists(self, key: str) -> bool:
        return self.get(key) is not None

    def list_keys(self, cursor: str | None) -> KeyResponse:
        last, *keys = self.ask("keys", cursor)
        return KeyResponse(list(map(text, keys)), None if last is None else text(last))


def increment(bucket: Bucket, key: str, delta: int) -> int:
    """As the bindings have it."""
    return int(text(bucket.ask("add", _text(key), delta)[0]))


def _ask(word: str, *values: Value) -> list[bytes | None]:
    try:
        return pipe.ask(word, *values)
    except Declined as declined:
        raise Err(Other(declined.words)) from None


def _text(key: str) -> str:
    if not isinstance(key, str):
        raise TypeError(f"a bucket key must be a string, got {type(key).__name__}")
    return key


@dataclass
class Response:
    """What a component of wasi:http has answered."""

    status: int = 200
    headers: list[tuple[str, str]] = field(default_factory=list)
    #: The body in the parts in which it was sent.
    parts: list[bytes] = field(default_factory=list)

    @property
    def body(self) -> bytes:
        """The body, whole."""
        return b"".join(self.parts)

    @property
    def text(self) -> str:
        """The body as text."""
        return self.body.decode()


#: The classes of wit_world.imports.types that tell methods and schemes apart.
CASES: dict[str, type] = {f"Method_{name}": type(f"Method_{name}", (), {}) for name in METHODS}
CASES |= {f"Scheme_{name}": type(f"Scheme_{name}", (), {}) for name in ["Http", "Https"]}
CASES["Method_Other"] = type("Method_Other", (Other,), {})
HEADER_ERRORS = {name: type(name, (), {}) for name in ["HeaderError_InvalidSyntax", "HeaderError_Forbidden"]}
STREAM_CLOSED = type("StreamError_Closed", (), {})


class Fields(Owned):
    """As the bindings have it."""

    def __init__(self) -> None:
        self.pairs: list[tuple[str, bytes]] = []

    @classmethod
    def from_list(cls, pairs: list[tuple[str, bytes]]) -> Fields:
        fields = cls()
        for name, value in pairs:
            if not re.fullmatch(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+", name) or re.search(rb"[\x00-\x08\x0a-\x1f\x7f]", value):
                raise Err(HEADER_ERRORS["HeaderError_InvalidSyntax"]())
            if name.lower() in FORBIDDEN:
                raise Err(HEADER_ERRORS["HeaderError_Forbidden"]())
            fields.pairs.append((name.lower(), value))
        return fields

    def entries(self) -> list[tuple[str, bytes]]:
        return list(self.pairs)


@dataclass
class Incoming(Owned):
    """A message that comes, its body, and the stream of it, as the bindings have them."""

    pairs: list[tuple[str, str]]
    #: What is still to come.
    parts: Iterator[bytes]
    #: What has come, and was not read.
    left: bytes = field(default=b"", init=False)

    def headers(self) -> Fields:
        return Fields.from_list([(name, value.encode()) for name, value in self.pairs])

    def consume(self) -> Incoming:
        return self

    def stream(self) -> Incoming:
        return self

    def blocking_read(self, size: int) -> bytes:
        if not self.left:
            self.left = next(filter(None, self.parts), b"")
        if not self.left:
            raise Err(STREAM_CLOSED())
        part, self.left = self.left[:size], self.left[size:]
        return part

    read = blocking_read

    def subscribe(self) -> Pollable:
        return Pollable()


@dataclass
class IncomingRequest(Incoming):
    """As the bindings have it."""

    name: str
    target: str
    tls: bool

    def method(self) -> Any:
        known = self.name.capitalize() if self.name.capitalize() in METHODS else None
        return CASES[f"Method_{known}"]() if known else CASES["Method_Other"](self.name)

    def path_with_query(self) -> str:
        return self.target

    def scheme(self) -> Any:
        return CASES["Scheme_Https" if self.tls else "Scheme_Http"]()

    def authority(self) -> str:
        return "localhost"


@dataclass
class OutgoingBody(Owned):
    """As the bindings have it."""

    parts: list[bytes] = field(default_factory=list)
    #: How many of them are taken: then the other end has hung up.
    parts_max: int | None = None

    def write(self) -> OutputStream:
        return OutputStream(self)

    @staticmethod
    def finish(body: OutgoingBody, trailers: None) -> None:
        """Ends the body, which is here already."""


@dataclass
class OutputStream(Owned):
    """As the bindings have it."""

    body: OutgoingBody
    #: How much may be written at once; there is none each other time.
    room: int = WRITE_BYTES_MAX

    def check_write(self) -> int:
        if len(self.body.parts) == self.body.parts_max:
            raise Err(STREAM_CLOSED())
        self.room = 0 if self.room > 0 else WRITE_BYTES_MAX
        return self.room

    def subscribe(self) -> Pollable:
        return Pollable()

    def splice(self, source: Incoming, size: int) -> int:
        if len(self.body.parts) == self.body.parts_max:
            raise Err(STREAM_CLOSED())
        self.body.parts.append(source.blocking_read(size))
        return len(self.body.parts[-1])

    def write(self, part: bytes) -> None:
        if len(part) > self.room:
            raise AssertionError(f"wrote {len(part)} bytes, but only {self.room} are permitted: a node would abort the call")
        self.body.parts.append(part)


class OutgoingResponse(Owned):
    """As the bindings have it."""

    def __init__(self, fields: Fields) -> None:
        self.answered = Response(headers=[(name, value.decode()) for name, value in fields.entries()])
        self.sent = OutgoingBody(self.answered.parts)

    def set_status_code(self, status: int) -> None:
        if not 100 <= status <= 999:
            raise Err(None)
        self.answered.status = status

    def body(self) -> OutgoingBody:
        return self.sent


@dataclass
class ResponseOutparam:
    """As the bindings have it."""

    #: Told of the response when it begins.
    begin: Callable[[Response], None]
    parts_max: int | None
    response: Response | None = None

    @staticmethod
    def set(out: ResponseOutparam, response: Ok) -> None:
        response.value.sent.parts_max = out.parts_max
        out.response = response.value.answered
        out.begin(out.response)
