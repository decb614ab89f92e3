"""The bindings for a handler under test: each import is passed on to `shardloom test-host`."""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextvars import Context
from dataclasses import dataclass, field
from enum import Enum
from types import ModuleType, SimpleNamespace
from typing import Any

import shardloom_testing_fetch as other
import shardloom_testing_http as http
from shardloom_testing_fetch import Hosts
from shardloom_testing_http import Buckets, Err, Ok
from shardloom_testing_pipe import Declined, Value, pipe, text
from shardloom_testing_questions import CODES, Asked, NoAnswer, Workloads
from shardloom_testing_sql import Migration, SqlImport


@dataclass
class Request:
    """As the bindings have it."""

    key: str
    method: str
    headers: list[tuple[str, str]]
    body: bytes


@dataclass
class Reply:
    """As the bindings have it."""

    headers: list[tuple[str, str]]
    body: bytes


@dataclass
class Place:
    """As the bindings have it."""

    shard: int = 7
    shard_count: int = 1024
    epoch: int = 3
    node: str = "00000000000000aa"
    workload: str = "test"
    version: int = 1


class Level(Enum):
    """As the bindings have it."""

    TRACE = 0
    DEBUG = 1
    INFO = 2
    WARN = 3
    ERROR = 4
    CRITICAL = 5


@dataclass
class Case:
    """A case of a variant that has a value."""

    value: str


@dataclass
class Bare:
    """A case of a variant that has none."""


@dataclass
class Timer:
    """As the bindings have it."""

    name: str
    due_at: int | None
    every: int | None
    method: str
    body: bytes


@dataclass
class Due:
    """When a timer is due; the bindings have a class for each case."""

    value: int


@dataclass
class Dates:
    """As the bindings have it."""

    every: str
    first: str
    zone: str


FAILURES = {
    name: type(f"Failure_{name}", (Case,), {"wit": wit})
    for name, wit in [("Invalid", "invalid"), ("NotFound", "not-found"), ("Conflict", "conflict"), ("Failed", "failed")]
}
TOO_LARGE = type("StoreError_TooLarge", (Case,), {"__match_args__": ("value",)})
QUOTA_EXCEEDED = type("StoreError_QuotaExceeded", (Bare,), {})
CLOSED = type("StoreError_Closed", (Bare,), {})
NOT_GRANTED = type("MessageError_Refused", (Case,), {"__match_args__": ("value",)})
INVALID = type("Error_Invalid", (Case,), {"__match_args__": ("value",)})
ASK_ERRORS = {code: type(f"AskError_{code.capitalize()}", (Case,), {}) for code in CODES}
FEED_ERRORS = {"invalid": INVALID, "too-large": TOO_LARGE, "refused": NOT_GRANTED}

#: Makes the call of a timer or a message: for a key, with a method, a body, and what the header says of who calls.
Caller = Callable[[str, str, bytes, str], Any]


@dataclass(frozen=True)
class UnderWay:
    """A call that has begun."""

    key: str
    #: Has its handler carry out a timer or a message.
    carry_out: Caller
    #: Has its handler answer a question.
    answer: Callable[[str, str, bytes, str], bytes | NoAnswer]


@dataclass
class Host:
    """What a handler can ask for beside its state; a test may change any of it."""

    config: dict[str, str] = field(default_factory=dict)
    place: Place = field(default_factory=Place)
    #: What was logged: level, context, message.
    logged: list[tuple[Level, str, str]] = field(default_factory=list)
    #: Whether writes are refused for want of room.
    full: bool = False
    #: The state of a component of wasi:http.
    buckets: Buckets = field(default_factory=Buckets)
    hosts: Hosts = field(default_factory=Hosts)
    workloads: Workloads = field(default_factory=Workloads)
    _under_way: UnderWay | None = None
    #: The handlers that have set timers, by key and name, and that have sent messages, by the key that they are for.
    _callers: dict[tuple[str, str | None], Caller] = field(default_factory=dict)
    #: The migrations that the test host has received since its last reset.
    _sent_migrations: list[Migration] | None = None

    def _change(self, word: str, *values: Value) -> list[bytes | None]:
        if self.buckets.closed:
            raise Err(CLOSED())
        if self.full and word not in ("delete", "cancel-timer", "erase"):
            raise Err(QUOTA_EXCEEDED())
        try:
            return pipe.ask(word, *values)
        except Declined as declined:
            case = {"invalid": INVALID, "refused": NOT_GRANTED, "too-large": TOO_LARGE}.get(declined.case)
            raise Err(case(declined.words) if case else QUOTA_EXCEEDED()) from None

    def _scan(
        self, bucket: str | None, start: bytes, end: bytes | None, limit: int, reverse: bool
    ) -> list[tuple[bytes | None, ...]]:
        if self.buckets.closed:
            raise Err(http.RESPONSE_BEGUN)
        try:
            rows = pipe.rows(2, "scan-range", bucket, _bytes(start), end, limit, "true" if reverse else "false")
        except Declined as declined:
            raise Err(declined.words) from None
        return [tuple(row) for row in rows]

    def _set_timer(self, name: str, due: Due, method: str, body: bytes) -> None:
        self._write_timer("set-timer", name, type(due).__name__.lower(), due.value, method, _bytes(body))

    def _repeat_timer(self, name: str, dates: Dates, method: str, body: bytes) -> None:
        self._write_timer("repeat-timer", name, dates.every, dates.first, dates.zone, method, _bytes(body))

    def _write_timer(self, word: str, name: str, *values: Value) -> None:
        self._change(word, name, *values)
        if self._under_way:
            self._callers[self._under_way.key, name] = self._under_way.carry_out

    def _send(self, workload: str | None, key: str, method: str, body: bytes) -> None:
        self._change("send", workload, key, method, _bytes(body))
        if self._under_way and workload in (None, self.place.workload):
            self._callers[key, None] = self._under_way.carry_out

    def _ask(self, workload: str | None, key: str, method: str, body: bytes) -> bytes:
        try:
            asker = pipe.ask("ask", workload, key, method, _bytes(body))
        except Declined as declined:
            raise Err(ASK_ERRORS[declined.case](declined.words)) from None
        if asker and self._under_way:
            # Frameworks keep their request in variables of the context. On a node a question has an instance of its own.
            answer = Context().run(self._under_way.answer, key, method, body, text(asker[0]))
        else:
            answer = self.workloads.answer(Asked(workload or self.place.workload, key, method, body))
        if isinstance(answer, NoAnswer):
            raise Err(ASK_ERRORS[answer.code](answer.words))
        return answer

    def _tell(self, word: str, *values: str | bytes) -> None:
        if self.buckets.closed:
            raise Err(FEED_ERRORS["refused"]("the response has started"))
        try:
            pipe.ask(word, *values)
        except Declined as declined:
            raise Err(FEED_ERRORS[declined.case](declined.words)) from None


def timers(key: str | None, after: str | None, limit: int) -> list[Timer]:
    """A page of the timers of a key, or of the call under way."""
    return [
        Timer(text(name), int(due_at) if due_at else None, int(every) if every else None, text(method), body or b"")
        for name, due_at, every, method, body in pipe.rows(5, "timers", key, after, limit)
    ]


def _bytes(value: bytes) -> bytes:
    if not isinstance(value, bytes):
        raise TypeError(f"expected bytes, got {type(value).__name__}")
    return value


def _module(name: str, **content: Any) -> ModuleType:
    module = ModuleType(name)
    module.__dict__.update(content)
    sys.modules[name] = module
    return module


def install(world: Host) -> None:
    """Puts the world where the bindings would be; each import asks the world anew, since `reset` changes it."""
    if getattr(sys.modules.get("shardloom_detached"), "is_detached", False):
        raise ImportError("import shardloom_testing before the handler and shardloom_guest")
    _module("componentize_py_types", Err=Err, Ok=Ok)
    failures = {f"Failure_{name}": case for name, case in FAILURES.items()}
    handler = _module("wit_world.exports.handler", Request=Request, Reply=Reply, **failures)
    exports = _module("wit_world.exports", handler=handler)
    store = _module(
        "wit_world.imports.shardloom_shard_store",
        get=lambda key: pipe.ask("get", None, _bytes(key))[0],
        set=lambda key, value: world._change("set", None, _bytes(key), _bytes(value)),
        delete=lambda key: world._change("delete", None, _bytes(key)),
        scan=lambda start, end, limit: [tuple(row) for row in pipe.rows(2, "scan", _bytes(start), end, limit)],
        StoreError_TooLarge=TOO_LARGE,
        StoreError_QuotaExceeded=QUOTA_EXCEEDED,
        StoreError_Closed=CLOSED,
    )
    timing = _module(
        "wit_world.imports.timers",
        set=lambda name, due, method, body: world._set_timer(name, due, method, body),
        cancel=lambda name: world._change("cancel-timer", name) == [b"true"],
        list=lambda after, limit: timers(None, after, limit),
        **{f"Due_{name}": type(name, (Due,), {}) for name in ["After", "At", "Every"]},
        TimerError_Invalid=INVALID,
        TimerError_TooLarge=TOO_LARGE,
        TimerError_QuotaExceeded=QUOTA_EXCEEDED,
        TimerError_Closed=CLOSED,
    )
    calendar = _module(
        "wit_world.imports.calendar",
        Dates=Dates,
        repeat=lambda name, dates, method, body: world._repeat_timer(name, dates, method, body),
    )
    messages = _module(
        "wit_world.imports.messages",
        send=lambda workload, key, method, body: world._send(workload, key, method, body),
        MessageError_Invalid=INVALID,
        MessageError_Refused=NOT_GRANTED,
        MessageError_TooLarge=TOO_LARGE,
        MessageError_QuotaExceeded=QUOTA_EXCEEDED,
        MessageError_Closed=CLOSED,
    )
    expiry = _module(
        "wit_world.imports.expiry",
        set=lambda bucket, key, value, after: world._change("set-for", bucket, _bytes(key), _bytes(value), after),
    )
    erasure = _module("wit_world.imports.erasure", erase=lambda: world._change("erase"))
    questions = _module(
        "wit_world.imports.questions",
        ask=lambda workload, key, method, body: world._ask(workload, key, method, body),
        **{case.__name__: case for case in ASK_ERRORS.values()},
    )
    feed = _module(
        "wit_world.imports.feed",
        publish=lambda topic, data: world._tell("publish", topic, data),
        hint=lambda topic, data: world._tell("hint", topic, data),
        recheck=lambda topic: world._tell("recheck", topic),
        FeedError_Invalid=INVALID,
        FeedError_TooLarge=TOO_LARGE,
        FeedError_Refused=NOT_GRANTED,
    )
    binary_feed = _module(
        "wit_world.imports.binary_feed",
        publish=lambda topic, data: world._tell("publish-binary", topic, _bytes(data)),
        hint=lambda topic, data: world._tell("hint-binary", topic, _bytes(data)),
    )
    info = _module("wit_world.imports.shard_info", Place=Place, current=lambda: world.place)
    logging = _module("wit_world.imports.logging", Level=Level, log=lambda *line: world.logged.append(line))
    settings = _module("wit_world.imports.wasi_config_store", get=lambda key: world.config.get(key))
    imports = _module(
        "wit_world.imports",
        shardloom_shard_store=store,
        timers=timing,
        calendar=calendar,
        messages=messages,
        expiry=expiry,
        erasure=erasure,
        ranges=_module("wit_world.imports.ranges", scan=lambda *arguments: world._scan(*arguments)),
        questions=questions,
        feed=feed,
        binary_feed=binary_feed,
        sockets=_sockets(world),
        transaction=_module("wit_world.imports.transaction", discard=lambda: pipe.ask("discard")),
        sql=_module("wit_world.imports.sql", **SqlImport(world).members()),
        shard_info=info,
        logging=logging,
        wasi_config_store=settings,
        **_http(world),
    )
    _module("wit_world", exports=exports, imports=imports)


def _sockets(world: Host) -> ModuleType:
    text_frame, binary_frame = (type(kind, (Case,), {}) for kind in ["text", "binary"])
    return _module(
        "wit_world.imports.sockets",
        Frame_Text=text_frame,
        Frame_Binary=binary_frame,
        send=lambda id, frame: world._tell("socket-send", id, type(frame).__name__, frame.value),
        broadcast=lambda frame, omit: world._tell("socket-broadcast", type(frame).__name__, frame.value, *omit),
        close=lambda id, code, reason: world._tell("socket-close", id, str(code), reason),
        attach=lambda id, data: world._tell("socket-attach", id, _bytes(data)),
        attachment=lambda id: next(iter(pipe.ask("socket-attachment", id)), None),
        list=lambda after, limit: [
            SimpleNamespace(id=text(id), attachment=data) for id, data in pipe.rows(2, "sockets", after, limit)
        ],
    )


def _http(world: Host) -> dict[str, ModuleType]:
    """What a component of wasi:http imports besides."""
    keyvalue = _module(
        "wit_world.imports.wasi_keyvalue_store", Bucket=http.Bucket, open=lambda name: world.buckets.open(name)
    )
    types = _module(
        "wit_world.imports.types",
        Fields=http.Fields,
        IncomingRequest=http.IncomingRequest,
        OutgoingBody=http.OutgoingBody,
        OutgoingResponse=http.OutgoingResponse,
        ResponseOutparam=http.ResponseOutparam,
        OutgoingRequest=other.OutgoingRequest,
        RequestOptions=other.RequestOptions,
        ErrorCode_ConnectionLimitReached=lambda: other.error_code("connection-limit-reached"),
        http_error_code=lambda error: error,
        **http.CASES,
    )
    atomics = _module("wit_world.imports.atomics", increment=http.increment)
    streams = _module(
        "wit_world.imports.streams",
        InputStream=http.Incoming,
        OutputStream=http.OutputStream,
        StreamError_Closed=http.STREAM_CLOSED,
    )
    outgoing = _module(
        "wit_world.imports.outgoing_handler", handle=lambda request, options: world.hosts.handle(request, options)
    )
    poll = _module(
        "wit_world.imports.poll",
        poll=lambda pollables: [index for index, pollable in enumerate(pollables) if pollable.ready()],
    )
    clock = _module("wit_world.imports.monotonic_clock", subscribe_duration=lambda _: http.PendingTimer())
    return {
        "poll": poll,
        "monotonic_clock": clock,
        "wasi_keyvalue_store": keyvalue,
        "types": types,
        "atomics": atomics,
        "streams": streams,
        "outgoing_handler": outgoing,
    }
