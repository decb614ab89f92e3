"""Tests of handlers without a cluster: import it before the handler and `shardloom_guest`.

    from shardloom_testing import world
    import handler

    count = world.object(handler.Counter, "ada").add(3)     # a class
    reply = world.call(handler.Handler, "ada", "add", "3")  # a `Handler`

Of a component of wasi:http, import the module that has `IncomingHandler`, and ask it:

    response = world.request(site.IncomingHandler, "GET", "/ada?x=1")

The clock stands still but for `world.advance(seconds)`, which makes the calls that become due meanwhile, and
removes the values that expire.
Messages wait for `world.deliver()`, which makes their calls.
Other hosts answer what `world.answers(url, ...)` has said, and other workloads what `world.answers_of(workload, ...)` has.
`world.told()` tells what followers have got.

The state is kept by `shardloom test-host`, by the rules of a cluster and what the project's shardloom.toml says.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, TypeVar, cast
from urllib.parse import unquote

import shardloom_start
import shardloom_testing_clock as clock
import shardloom_testing_guest as guest
import shardloom_testing_http as http
import shardloom_testing_imports as imports
from shardloom_call import Call
from shardloom_sender import HEADER, QUERY_HEADER, Sender
from shardloom_testing_fetch import Answer, Fetched
from shardloom_testing_http import Err, Response, Values
from shardloom_testing_imports import Host, Level, Place, Reply, Request, UnderWay
from shardloom_testing_pipe import Declined, Value, pipe, text
from shardloom_testing_project import project_streams
from shardloom_testing_questions import CODES, Asked, NoAnswer, answer_of
from shardloom_testing_sockets import ClientSocket
from shardloom_text import bytes_of
from shardloom_top import unwatched

if TYPE_CHECKING:
    from shardloom_guest import Durable
    from shardloom_guest.classes.duration import Duration
    from shardloom_guest.classes.events import Publisher
    from shardloom_sql import Connection
    from shardloom_testing_objects import Objects
    from shardloom_timers import Timer

T = TypeVar("T")
D = TypeVar("D", bound="Durable")

__all__ = ["Asked", "ClientSocket", "Level", "Message", "Place", "Refused", "Reply", "Response", "Told", "World", "world"]

#: The most calls that one `deliver` makes: messages that always send others would keep a test from ending.
CALLS_MAX = 10_000
#: Timers that are read at once.
PAGE_TIMERS = 1000
QUERY = QUERY_HEADER, "true"


class Refused(AssertionError):
    """A handler refused a request of a test: `case` is invalid, not-found, conflict or failed."""

    def __init__(self, case: str, text: str) -> None:
        super().__init__(f"{case}: {text}")
        self.case = case
        self.text = text


@dataclass(frozen=True)
class Message:
    """A message that a call has sent."""

    #: The workload and the key that it is for.
    workload: str
    key: str
    #: What it calls.
    method: str
    #: What the call brings.
    body: bytes
    sender: Sender


@dataclass(frozen=True)
class Told:
    """What the followers of an object were told."""

    key: str
    #: `event`, `hint`, `binary-event`, `binary-hint` or `recheck`.
    kind: str
    topic: str
    #: Empty for `recheck`. Bytes for the binary kinds.
    data: str | bytes


@dataclass
class Turn:
    """A call under way, and how it ends: what it has changed is kept only if it is done."""

    end: str = "raised"


class World(Host):
    """The host of a handler under test."""

    def reset(self) -> None:
        """Forgets everything."""
        shardloom_start.end()
        name, *config = map(text, pipe.ask("reset"))
        self.__dict__.update(Host(dict(zip(config[::2], config[1::2])), Place(workload=name)).__dict__)
        self._objects: Objects | None = None
        #: Feed entries that `events` or `hints` has read from the test host, and `told` has not returned.
        self._untold: list[Told] = []
        #: Feed entries that `events` and `hints` have not returned, by key, kind and topic.
        self._unread: dict[tuple[str, str, str], list[str | bytes]] = {}

    def object(self, cls: type[D], key: str, *, caller: str | None = None) -> D:
        """Returns a stub with the methods of a class, as a client sees them. A rejection is raised as Refused.

        `caller` is the value of `self.caller`. Using another class replaces the first, like a deploy.
        """
        # It imports the bindings that this module installs.
        from shardloom_testing_objects import Objects

        self._objects = self._objects or Objects(self)
        return cast(D, self._objects.stub(cls, key, caller))

    def connect(self, stub: Durable, params: Mapping[str, str | None] | None = None) -> ClientSocket:
        """Opens a WebSocket to an object, with URL parameters. A rejection is raised as Refused."""
        given = {name: value for name, value in (params or {}).items() if value is not None}
        return self._objects_of_test().connect(stub, given)

    def evict(self, stub: Durable) -> None:
        """Drops the memory of a resident object, as a node can at any time."""
        self._objects_of_test().evict(stub)

    def events(self, event: Publisher[T]) -> list[T]:
        """Returns the data of an object's event since the last request for it: `world.events(room.said)`."""
        return self._take(event, "event")

    def hints(self, event: Publisher[T]) -> list[T]:
        """Like `events`, for ephemeral events."""
        return self._take(event, "hint")

    @contextmanager
    def sql(self, target: Durable | str) -> Iterator[Connection]:
        """Opens the database of a stub or key: `with world.sql(tracker) as db:`. The block is one call."""
        # It imports the bindings that this module installs.
        from shardloom_sql import connect

        turn = Turn()
        self._ask_by_name("begin", target if isinstance(target, str) else target.key, "")
        try:
            with unwatched(), Call():
                yield connect()
            turn.end = "done"
        finally:
            self._end(turn)

    def _take(self, event: Publisher[T], kind: str) -> list[T]:
        self._read_feed()
        entries = self._unread.pop((event.context.key, kind, event.event.name), [])
        return [event.event.decode(str(data)) for data in entries]

    def _objects_of_test(self) -> Objects:
        if self._objects is None:
            raise AssertionError("expected a stub from `world.object`, created after the last `world.reset()`")
        return self._objects

    @property
    def rows(self) -> Values:
        """The state that the last call has seen, but for buckets."""
        return Values(None)

    def call(
        self,
        handler: type,
        key: str,
        method: str = "",
        body: str | bytes = b"",
        headers: dict[str, str] | list[tuple[str, str]] | None = None,
    ) -> Reply:
        """Makes one call as the host does: all of its writes are kept, or none. A refusal is raised as Refused."""
        self._ask_by_name("begin", key, method)
        return self._handle(handler, Request(key, method, _pairs(headers), body.encode() if isinstance(body, str) else body))

    def ask(self, handler: type, key: str, method: str = "", headers: dict[str, str] | list[tuple[str, str]] | None = None) -> Reply:
        """Puts a question, as a client's GET does. A refusal is raised as Refused, and a handler that writes fails the test."""
        self._ask_by_name("question", key, method)
        return self._handle(handler, Request(key, method, [*_pairs(headers), QUERY], b""))

    def _handle(self, handler: type, request: Request) -> Reply:
        def carry_out(key: str, method: str, body: bytes, sender: str, *headers: tuple[str, str]) -> Reply | Refused:
            try:
                return self._handle(handler, Request(key, method, [(HEADER, sender), *headers], body))
            except Refused as refused:
                return refused

        def answer(key: str, method: str, body: bytes, asker: str) -> bytes | NoAnswer:
            # On a node the query has its own instance, so its end must not close this call's responses.
            cleanups = getattr(sys.modules.get("shardloom_guest.serve"), "call_cleanups", [])
            suspended, cleanups[:] = cleanups[:], []
            self.hosts.closed = True
            try:
                reply = carry_out(key, method, body, asker, QUERY)
            except Exception as error:
                return NoAnswer("failed", str(error))
            finally:
                self.hosts.closed = False
                cleanups[:0] = suspended
            return NoAnswer("declined", reply.text) if isinstance(reply, Refused) else answer_of(reply.body)

        with self._turn(UnderWay(request.key, carry_out, answer)) as turn:
            try:
                reply: Reply = handler().handle(request)
                turn.end = "done"
                return reply
            except Err as failure:
                turn.end, refusal = "refused", failure.value
        # Not from within: unittest can't report an exception that has a frozen one behind it.
        raise Refused(refusal.wit, refusal.value)

    def request(
        self,
        handler: type,
        method: str,
        target: str,
        body: str | bytes | Iterable[str | bytes] = b"",
        headers: dict[str, str] | list[tuple[str, str]] | None = None,
        tls: bool = False,
        key: str | None = None,
        stream: bool | None = None,
        parts_max: int | None = None,
        question: bool = False,
    ) -> Response:
        """Has a component of wasi:http answer one request as the host does: a response of 5xx takes back what was written.

        Its timers are those of the key, and its messages come from there: the first part of the path, unless another is named.
        With `stream` it is as after `deploy --stream`: the state is closed once the response begins. A body may come in parts, and
        `parts` of the response has those that were sent; after `parts_max` of them the caller hangs up. In a `question` a handler
        that writes fails the test. The default for `stream` comes from shardloom.toml.
        """
        if key is None:
            key = unquote([*target.partition("?")[0].split("/"), ""][1])
        incoming = http.IncomingRequest([*_pairs(headers), *([QUERY] if question else [])], iter(_parts(body)), method, target, tls)
        self._ask_by_name("question" if question else "begin", key, method)
        return self._answer(handler, key, incoming, 500, project_streams() if stream is None else stream, parts_max)

    def _answer(
        self,
        handler: type,
        key: str,
        request: http.IncomingRequest,
        kept_below: int,
        stream: bool = False,
        parts_max: int | None = None,
    ) -> Response:
        def carry_out(key: str, method: str, body: bytes, sender: str) -> Response:
            return self._answer(handler, key, _incoming("POST", method, body, sender), kept_below=400)

        def answer(key: str, method: str, body: bytes, asker: str) -> bytes | NoAnswer:
            self.hosts.closed = True
            try:
                response = self._answer(handler, key, _incoming("GET", method, body, asker), kept_below=500)
            except Exception as error:
                return NoAnswer("failed", str(error))
            finally:
                self.hosts.closed = False
            return answer_of(response.body, response.status)

        def end_by(response: Response) -> str:
            is_kept = response.status < kept_below and all(name != "shardloom-rollback" for name, _ in response.headers)
            return "done" if is_kept else "refused" if response.status < 500 else "failed"

        self.buckets.full = self.full
        with self._turn(UnderWay(key, carry_out, answer)) as turn:

            def begin(response: Response) -> None:
                if stream:
                    turn.end = end_by(response)
                    self.buckets.closed = True

            out = http.ResponseOutparam(begin, parts_max)
            handler().handle(request, out)
            if out.response is None:
                raise AssertionError("the handler did not return a response")
            turn.end = end_by(out.response)
            return out.response

    def advance(self, seconds: Duration) -> list[Reply | Refused | Response]:
        """Lets time pass, and makes the calls of the timers that become due meanwhile, in their order. What has expired is gone.

        Says how they have ended: with a reply, a Refused (which is not raised), or a response. One that was refused, or has a
        status of 4xx, is set aside as on a node, unless it runs again and again; one of 5xx is tried again after a pause.
        """
        # It imports the bindings that this module installs.
        from shardloom_guest.classes.duration import duration_ms

        until, ended = self._now() + duration_ms(seconds, "the argument of advance"), []
        while call := self._ask_by_name("next-timer", until):
            ended.append(self._carry_out(call, text(call[3]).removeprefix("timer ")))
        return ended

    def now(self) -> float:
        """What the clock shows, in seconds since 1970."""
        return self._now() / 1000

    def timers(self, key: str) -> list[Timer]:
        """The timers that a key has, by name."""
        # It imports what this module puts in place.
        from shardloom_timers import shown

        found: list[Any] = []
        while page := imports.timers(key, found[-1].name if found else None, PAGE_TIMERS):
            found += page
        return [shown(timer) for timer in found]

    def deliver(self) -> list[Reply | Refused | Response]:
        """Makes the calls of the messages to keys of this workload, in their order, and of those that these calls send in turn.

        Says how they have ended, as `advance` does. One that was refused, or has a status of 4xx, does not come again; one of 5xx
        does with the next `deliver`, before all others for its key.
        """
        pipe.ask("try-messages-again")
        ended: list[Any] = []
        while call := self._ask_by_name("next-message"):
            if len(ended) == CALLS_MAX:
                pipe.ask("end", "raised")
                raise AssertionError(f"{CALLS_MAX} messages were processed and more are pending: check for a message loop")
            ended.append(self._carry_out(call, None))
        return ended

    def messages(self) -> list[Message]:
        """The messages that were sent and not carried out, in their order: those for other workloads stay here."""
        return [
            Message(text(workload), text(key), text(method), body or b"", Sender(self.place.workload, text(sender)))
            for workload, key, method, body, sender in pipe.rows(5, "messages")
        ]

    def answers(
        self,
        url: str,
        body: str | bytes | Iterable[str | bytes] = b"",
        status: int = 200,
        headers: dict[str, str] | list[tuple[str, str]] | None = None,
        error: str | None = None,
    ) -> None:
        """Says what requests to an address get, its query included, until another answer is said for it.

        An `error` is the name of a cause in wasi:http, as `HTTP-request-denied` or `connection-timeout`: with it there is no reply, or
        one that breaks off behind its body.
        """
        self.hosts.answers[url] = Answer(status, _pairs(headers), list(_parts(body)), error)

    def fetched(self) -> list[Fetched]:
        """The requests that were sent to other hosts, in their order: `method`, `url`, `headers` and `body` of each."""
        return list(self.hosts.fetched)

    def answers_of(self, workload: str, key: str, method: str, body: str | bytes = b"", error: str | None = None) -> None:
        """Says what an object of another workload answers to a method, until it is said again. Any other question fails the test.

        With an `error`, which is `invalid`, `refused`, `declined` or `failed`, there is no answer, and the body is its words.
        """
        if error not in (None, *CODES):
            raise ValueError(f"a query error must be one of {', '.join(CODES)}")
        said = bytes_of(body)
        self.workloads.answers[workload, key, method] = NoAnswer(error, said.decode()) if error else answer_of(said)

    def asked(self) -> list[Asked]:
        """The questions that other workloads have got, in their order."""
        return list(self.workloads.asked)

    def told(self) -> list[Told]:
        """What calls have published, hinted and rechecked since the last `told`, in its order."""
        self._read_feed()
        told, self._untold = self._untold, []
        return told

    def _read_feed(self) -> None:
        for key, kind, topic, data in pipe.rows(4, "told"):
            is_binary = text(kind).startswith("binary-")
            told = Told(text(key), text(kind), text(topic), (data or b"") if is_binary else text(data))
            self._untold.append(told)
            self._unread.setdefault((told.key, told.kind, told.topic), []).append(told.data)

    @contextmanager
    def _turn(self, under_way: UnderWay) -> Iterator[Turn]:
        """A call that has begun, or a question within one."""
        turn, asking, closed = Turn(), self._under_way, self.buckets.closed
        self._under_way, self.buckets.closed = under_way, False
        try:
            with ExitStack() as as_on_a_node:
                if asking is None:
                    for part in [unwatched(), clock.showing(self._now()), guest.calling(self.config)]:
                        as_on_a_node.enter_context(part)
                yield turn
        finally:
            self._under_way, self.buckets.closed = asking, closed
            self._end(turn)

    def _end(self, turn: Turn) -> None:
        if self._under_way is None and (unforeseen := self.workloads.unforeseen):
            self.workloads.unforeseen = None
            pipe.ask("end", "raised")
            raise unforeseen
        try:
            pipe.ask("end", turn.end)
        except Declined as declined:
            raise AssertionError(declined.words) from None

    def _carry_out(self, call: list[bytes | None], timer: str | None) -> Any:
        key, method, body, sender = call
        outcome = self._callers[text(key), timer](text(key), text(method), body or b"", text(sender))
        if self._objects:
            self._objects.update_sockets()
        return outcome

    def _ask_by_name(self, word: str, *values: Value) -> list[bytes | None]:
        """Begins a call, under the name that the workload has by now."""
        pipe.ask("name", self.place.workload)
        return pipe.ask(word, *values)

    def _now(self) -> int:
        return int(text(pipe.ask("now")[0]))


def _incoming(verb: str, method: str, body: bytes, sender: str) -> http.IncomingRequest:
    """The request that a timer, a message or a handler's question is to a component of wasi:http."""
    path = method if method.startswith("/") else f"/{method}"
    return http.IncomingRequest([(HEADER, sender), *([QUERY] if verb == "GET" else [])], iter([body]), verb, path, tls=False)


def _pairs(headers: dict[str, str] | list[tuple[str, str]] | None) -> list[tuple[str, str]]:
    return list(headers.items()) if isinstance(headers, dict) else headers or []


def _parts(body: str | bytes | Iterable[str | bytes]) -> Iterable[bytes]:
    chunks = [body] if isinstance(body, (str, bytes)) else body
    return (chunk.encode() if isinstance(chunk, str) else chunk for chunk in chunks)


#: The one world of this process.
world = World()
world.reset()
imports.install(world)
clock.install()
guest.install()
