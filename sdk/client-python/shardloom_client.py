"""Calls, asks and follows workloads of a Shardloom cluster over HTTP, through whichever node answers.

    client = Client(["http://127.0.0.1:7080", "http://127.0.0.1:7090"])
    reply = client.call("inventory", "berlin", "show")
    print(reply.json())

A call is made again only where that is safe: what did not run may run; what may have run is asked for again only under an
idempotency key, with which the cluster answers as it did the first time. All tries together end by the caller's deadline.
A question writes nothing, so it is always safe to send again.
"""

from __future__ import annotations

import contextlib
import http.client
import json
import random
import select
import socket
import ssl
import time
from collections import deque
from collections.abc import Callable, Generator, Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Literal, TypeVar, overload
from urllib.parse import quote, unquote, urlencode, urlsplit

from shardloom_cluster_pin import ClusterPin, with_cluster
from shardloom_errors import (
    BadCall,
    CallError,
    Conflict,
    Executed,
    Failed,
    GuestFault,
    InDoubt,
    Invalid,
    NotFound,
    Refused,
    Unavailable,
    for_query,
    from_response,
    is_reply,
    is_reply_discarded,
    is_url_fault,
    media_type,
    retry_after,
    typed,
)
from shardloom_feed import Feed, NoFeed, Source, Stop, Update
from shardloom_liveness import LongCallWatch, OwnerWatch
from shardloom_object import EventUpdate, ObjectStub, StateUpdate, Subscription, Target, subscribe, with_options
from shardloom_process import ProcessLocal
from shardloom_reconnect import TemporaryError, authorized, node_offset, rejection
from shardloom_routing import FALLBACK_S_MIN, Router, Routing, distinct_urls
from shardloom_sendable import check_header, idempotency_key_of, read_body, url_segment, with_header
from shardloom_socket import BUFFER_BYTES, Socket, SocketRequest
from shardloom_socket_state import SocketUpdate
from shardloom_token import Token, TokenSource, token_error

__all__ = [
    "BadCall",
    "CallError",
    "Client",
    "Conflict",
    "EventUpdate",
    "Executed",
    "Failed",
    "Feed",
    "GuestFault",
    "InDoubt",
    "Invalid",
    "NotFound",
    "Params",
    "Refused",
    "Reply",
    "Routing",
    "Socket",
    "SocketUpdate",
    "StateUpdate",
    "Subscription",
    "Token",
    "Unavailable",
    "Update",
    "subscribe",
    "with_options",
]

T = TypeVar("T")

#: URL parameters. For a shard handler, the names `method` and `key` are reserved.
Params = Mapping[str, str | None] | Iterable[tuple[str, str | None]]

#: Seconds that a call may take, all tries together, where the caller names no other.
TIMEOUT_S = 10.0
#: The deadline of a call that uses the workload's timeout, which is at most 15 minutes.
WORKLOAD_TIMEOUT_S_MAX = 15 * 60 + TIMEOUT_S
#: The longest timeout that sockets support on every platform: about 24 days.
WAIT_S_MAX = 2**31 // 1000
#: Seconds until a node that does not take the connection counts as one that refuses.
CONNECT_S_MAX = 2.0
#: The node is given that part of what is left, so that its own word about the deadline still arrives.
NODE_SHARE = 0.9
#: The wait before the n-th try anew is random, up to BACKOFF_S * 2**n, and at most BACKOFF_S_MAX.
BACKOFF_S = 0.05
BACKOFF_S_MAX = 1.0
#: With less than this left there is no other try: it could hardly end, and would leave doubt.
TRY_S_MIN = 0.05
#: The default number of attempts, unless the list of nodes needs more.
TRIES_MAX = 8
#: Idle connections kept for each node.
IDLE_MAX = 8
#: A feed that is silent for so many seconds is broken: the node sends an id every 15 s.
SILENCE_S = 45.0
#: The most that is read of a feed at once, and of its refusal.
READ_BYTES_MAX = 64 << 10
REFUSAL_BYTES_MAX = 1 << 20


@dataclass(frozen=True)
class Reply:
    """What the workload answered, and who it was."""

    body: bytes
    #: Names in lower case.
    headers: Mapping[str, str]
    #: How many tries it took.
    tries: int

    @property
    def text(self) -> str:
        """The body as text."""
        return self.body.decode()

    def json(self) -> Any:
        """The body as the JSON value that it is."""
        return json.loads(self.body)

    @property
    def node(self) -> str | None:
        """The node that ran the call."""
        return self.headers.get("shardloom-node")

    @property
    def shard(self) -> int | None:
        """The shard of the key."""
        return _number(self.headers.get("shardloom-shard"))

    @property
    def epoch(self) -> int | None:
        """The epoch under which the node owns the shard."""
        return _number(self.headers.get("shardloom-epoch"))


class Client:
    """Sends a call to its key's owner if possible, and otherwise to the current node. Threads may share it."""

    def __init__(
        self,
        servers: str | Iterable[str],
        *,
        tries_max: int | None = None,
        ssl_context: ssl.SSLContext | None = None,
        token: Token | None = None,
        routing: Routing = "safe",
        cluster: str | None = None,
    ) -> None:
        urls = distinct_urls([servers] if isinstance(servers, str) else servers)
        if not urls:
            raise ValueError("at least one node URL is required")
        if tries_max is not None and tries_max < 1:
            raise ValueError("tries_max must be at least 1")
        self._pin = ClusterPin(len(urls), cluster)
        self._nodes = [_Node(url, ssl_context, self._pin) for url in urls]
        self._current = 0
        self._router = ProcessLocal(lambda: Router(urls, routing))
        # By default, there is an attempt for the owner and then one for each node.
        self._tries_max = max(TRIES_MAX, len(urls) + 1) if tries_max is None else tries_max
        self._token = token

    def call(
        self,
        workload: str,
        key: str,
        method: str = "",
        body: str | bytes = b"",
        *,
        headers: Mapping[str, str] | None = None,
        idempotency_key: str | None = None,
        timeout: float | None = TIMEOUT_S,
    ) -> Reply:
        """Makes one call; raises a CallError where there is no reply by the deadline, `timeout` seconds from now.

        If `timeout` is None, the node applies the workload's timeout to each attempt.
        """
        sent = dict(headers or {})
        idempotency_key = idempotency_key_of(idempotency_key)
        if idempotency_key is not None:
            check_header("idempotency_key", idempotency_key)
            sent = with_header(sent, "idempotency-key", idempotency_key)
        request = _Request("POST", _target(workload, key, method), sent, read_body(body))
        return self._send(workload, key, request, timeout, idempotency_key)

    def ask(
        self,
        workload: str,
        key: str,
        method: str = "",
        *,
        headers: Mapping[str, str] | None = None,
        timeout: float = TIMEOUT_S,
    ) -> Reply:
        """Asks a question. It writes nothing, so it is sent again where its answer is lost, and is never in doubt."""
        return self._send(workload, key, _Request("GET", _target(workload, key, method), headers or {}), timeout, None)

    def follow(
        self,
        workload: str,
        key: str,
        method: str = "",
        *,
        params: Params = (),
        headers: Mapping[str, str] | None = None,
        after: str | None = None,
        silence: float = SILENCE_S,
        on_break: Callable[[CallError], object] | None = None,
    ) -> Feed:
        """Follows an object, from its state or from behind the id `after`. Reading raises a CallError where it is refused.

        The feed comes back by itself after each break, or `silence` seconds without a byte; `on_break` is told why.
        """
        return self._follow(_target(workload, key, method, params), headers, after, silence, on_break)

    def follow_path(
        self,
        workload: str,
        path: str = "/",
        *,
        params: Params = (),
        headers: Mapping[str, str] | None = None,
        after: str | None = None,
        silence: float = SILENCE_S,
        on_break: Callable[[CallError], object] | None = None,
    ) -> Feed:
        """Subscribes to the feed of an HTTP component. `path` is the percent-encoded part of the URL after `/w/NAME`."""
        return self._follow(_component_target(workload, path, params), headers, after, silence, on_break)

    def connect(
        self,
        workload: str,
        key: str,
        method: str = "",
        *,
        params: Params = (),
        headers: Mapping[str, str] | None = None,
        timeout: float = TIMEOUT_S,
        silence: float = SILENCE_S,
        buffer_bytes: int = BUFFER_BYTES,
        on_break: Callable[[CallError], object] | None = None,
    ) -> Socket:
        """Opens a WebSocket to a method of a shard handler. It connects in the background, and needs `websockets`."""
        request = self._socket_request(_target(workload, key, method, params), headers, silence, on_break)
        return Socket(request, buffer_bytes, _bounded(timeout))

    def connect_path(
        self,
        workload: str,
        path: str = "/",
        *,
        params: Params = (),
        headers: Mapping[str, str] | None = None,
        timeout: float = TIMEOUT_S,
        silence: float = SILENCE_S,
        buffer_bytes: int = BUFFER_BYTES,
        on_break: Callable[[CallError], object] | None = None,
    ) -> Socket:
        """Opens a WebSocket to an HTTP component. `path` is the percent-encoded part of the URL after `/w/NAME`."""
        request = self._socket_request(_component_target(workload, path, params), headers, silence, on_break)
        return Socket(request, buffer_bytes, _bounded(timeout))

    def _socket_request(
        self,
        target: str,
        headers: Mapping[str, str] | None,
        silence: float,
        on_break: Callable[[CallError], object] | None,
    ) -> SocketRequest:
        first = self._current
        nodes = [(node.origin, node.context) for node in self._nodes[first:] + self._nodes[:first]]
        tokens = TokenSource(self._token, dict(headers or {}))
        return SocketRequest(nodes, target, tokens, self._pin, CONNECT_S_MAX, _bounded(silence), on_break)

    def _follow(
        self,
        target: str,
        headers: Mapping[str, str] | None,
        after: str | None,
        silence: float,
        on_break: Callable[[CallError], object] | None,
    ) -> Feed:
        first = self._current
        sent = {name.lower(): value for name, value in (headers or {}).items() if name.lower() != "last-event-id"}
        sent["accept"] = "text/event-stream"
        tokens = TokenSource(self._token, sent)

        def node(tries: int) -> _Node:
            return self._nodes[(first + node_offset(tokens, tries)) % len(self._nodes)]

        def read(tries: int, place: str | None, stop: Stop) -> Generator[bytes, None, None]:
            with authorized(tokens, tries) as fields:
                request = _Request("GET", target, fields if place is None else {**fields, "last-event-id": place})
                with contextlib.closing(node(tries).stream(request, _bounded(silence), stop, tries)) as parts:
                    for content in parts:
                        tokens.accepted()
                        yield content

        def ended(tries: int, words: str) -> CallError:
            return Unavailable("no-answer", f"{node(tries).url}: {words}", executed="no", retryable=True, tries=tries)

        def unfit(tries: int, words: str) -> CallError:
            return BadCall("bad-answer", f"{node(tries).url}: {words}", executed="no", status=200, tries=tries)

        return Feed(Source(read, ended, unfit), after, on_break)

    def _send(
        self, workload: str, key: str, request: _Request, timeout: float | None, idempotency_key: str | None
    ) -> Reply:
        if timeout is not None and timeout <= 0:
            expired = _unanswered("deadline-exceeded", "the timeout expired before the call was sent", "no")
            raise typed(expired, False, 0, idempotency_key)
        has_timeout = timeout is not None
        deadline = time.monotonic() + (WORKLOAD_TIMEOUT_S_MAX if timeout is None else _bounded(timeout))
        retry_deadline = deadline if has_timeout else time.monotonic() + TIMEOUT_S
        is_repeatable = request.verb == "GET" or idempotency_key is not None
        can_fall_back = is_repeatable and self._tries_max > 1 and (timeout is None or timeout >= FALLBACK_S_MIN)
        router = self._router.get()
        # The nodes that have not failed to respond to this call.
        candidates = set(range(len(self._nodes)))
        doubt = False
        refusals = 0
        cluster = None
        tokens, needs_token = TokenSource(self._token, request.headers), True
        for tries in range(1, self._tries_max + 1):
            try:
                if needs_token:
                    request = request.with_headers(tokens.headers())
            except Exception as cause:
                if doubt:
                    raise typed(token_error(cause, tries), doubt, tries, idempotency_key) from cause
                raise
            current = self._current
            owner = router.owner(workload, key, can_fall_back) if tries == 1 else None
            at = current if owner is None else owner
            # A direct attempt bypasses the current node. If it fails, the failover starts from the current node.
            is_direct = at != current
            # Abandoning a hung node helps only if the call can be repeated on another one.
            fail_fast = can_fall_back and tries < self._tries_max and bool(candidates - {at})
            # Another cluster does not know the idempotency key of an attempt in doubt, and would run the call again.
            if not doubt or cluster is None:
                cluster = self._pin.id
            pinned = request.with_headers(with_cluster(request.headers, cluster))
            outcome = self._nodes[at].exchange(pinned, deadline, has_timeout, tries, fail_fast)
            if isinstance(outcome, Reply):
                address = outcome.headers.get("shardloom-node-http", "")
                layout = outcome.headers.get("shardloom-layout")
                router.record_reply(workload, key, outcome.shard, address, layout)
                return outcome
            error, wait_min = outcome
            router.record_failure(at, error)
            if is_url_fault(error) and error.code != "bad-answer":
                candidates.discard(at)
            # Later calls avoid this node, even if this call cannot be retried. A dashboard's port returns 401.
            if (is_url_fault(error) or error.status == 401) and self._current == at:
                self._current = (at + 1) % len(self._nodes)
            has_expired = not has_timeout and error.code == "deadline-exceeded"
            # A long call can lose its connection or its owner at any time, and then needs time for its retries.
            if not has_timeout and error.executed == "unknown":
                retry_deadline = min(time.monotonic() + TIMEOUT_S, deadline)
            if request.verb == "GET":
                error = for_query(error, tries)
            doubt = doubt or error.executed == "unknown"
            if error.executed == "unknown":
                cluster = cluster or self._pin.report_of(self._nodes[at].origin)
            # A node replays a stored reply only for the same credentials, so keep the token of an attempt in doubt.
            needs_token = not doubt or error.status == 401
            is_safe = error.executed != "unknown" or idempotency_key is not None
            may_help = tokens.rejected() if error.status == 401 else error.executed == "unknown"
            again = error.retryable or (is_safe and may_help)
            if not again or has_expired or is_reply_discarded(error):
                break
            was_refused = error.code in ("unreachable", "wrong-cluster")
            if not is_direct:
                self._current = (at + 1) % len(self._nodes)
                refusals = refusals + 1 if was_refused else 0
            left = retry_deadline - time.monotonic()
            wait = random.uniform(0, min(BACKOFF_S * 2**tries, BACKOFF_S_MAX, max(left, 0)))
            # Honour `retry-after` if there is time. That of a proxy does not apply to the untried URLs.
            is_bypassed = error.code == "bad-answer" and error.status != 429 and tries < len(self._nodes)
            wait = max(wait, wait_min) if wait_min < left and not is_bypassed else wait
            # Another node may take the call at once; only after a whole round there is something to wait for.
            if 0 < refusals < len(self._nodes) or (is_direct and (was_refused or error.status is None)):
                wait = 0.0
            if tries == self._tries_max or wait >= left - TRY_S_MIN:
                break
            time.sleep(wait)
        raise typed(error, doubt, tries, idempotency_key)

    def close(self) -> None:
        """Closes idle connections. Feeds and WebSockets have their own."""
        for node in self._nodes:
            node.close()

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    # Defined last, because it hides the built-in `object` from the annotations after it.
    @overload
    def object(
        self,
        cls: type[T],
        workload: str,
        key: str,
        /,
        *,
        headers: Mapping[str, str] | None = None,
        timeout: float | None = None,
    ) -> T: ...
    @overload
    def object(
        self, workload: str, key: str, /, *, headers: Mapping[str, str] | None = None, timeout: float | None = None
    ) -> Any: ...
    def object(self, *address: Any, headers: Mapping[str, str] | None = None, timeout: float | None = None) -> Any:
        """Returns a stub with an object's methods. Each call has an idempotency key, so it is retried safely.

        With a Python class, arguments and results have its types. `timeout` defaults to the workload's.
        """
        match address:
            case str(workload), str(key):
                definition = None
            case cls, str(workload), str(key) if hasattr(cls, "_shardloom_definition"):
                definition = cls._shardloom_definition()
            case _:
                raise TypeError("expected an optional subclass of Durable, then a workload and a key as strings")
        return ObjectStub(Target(self, workload, key, definition, headers or {}, timeout))


@dataclass(frozen=True)
class _Request:
    """A request as it is sent, to whomever."""

    verb: Literal["GET", "POST"]
    target: str
    headers: Mapping[str, str]
    body: bytes | None = None

    def with_headers(self, headers: Mapping[str, str]) -> _Request:
        return self if headers is self.headers else _Request(self.verb, self.target, headers, self.body)


def _target(workload: str, key: str, method: str, params: Params = ()) -> str:
    pairs = _pairs(params)
    for name, _ in pairs:
        if name in ("method", "key"):
            raise ValueError(f"the URL parameter {name!r} is reserved")
    path = f"/v1/call/{url_segment('workload', workload)}/{url_segment('key', key)}"
    return _with_query(path, [("method", method), *pairs] if method else pairs)


def _component_target(workload: str, path: str, params: Params) -> str:
    # A proxy may resolve `..`, which would send the token to another workload.
    if not path.startswith("/") or "#" in path or ".." in unquote(path.partition("?")[0]).split("/"):
        raise ValueError(f"{path!r} is not a valid path: expected /PATH or /PATH?QUERY")
    encoded = quote(path, safe="%/?:@!$&'()*+,;=")
    return _with_query(f"/w/{url_segment('workload', workload)}{encoded}", _pairs(params))


def _pairs(params: Params) -> list[tuple[str, str]]:
    pairs = params.items() if isinstance(params, Mapping) else params
    return [(name, value) for name, value in pairs if value is not None]


def _with_query(target: str, pairs: list[tuple[str, str]]) -> str:
    separator = "&" if "?" in target else "?"
    return target + separator + urlencode(pairs, quote_via=quote) if pairs else target


class _Node:
    """One node, and the idle connections to it."""

    def __init__(self, url: str, ssl_context: ssl.SSLContext | None, pin: ClusterPin) -> None:
        parts = urlsplit(url)
        if parts.scheme not in ("http", "https") or not parts.hostname or parts.path not in ("", "/"):
            raise ValueError(f"{url!r} is not a valid node URL: expected http://HOST:PORT")
        self.url = url
        self._parts = parts
        self._pin = pin
        self.origin = f"{parts.scheme}://{parts.netloc}"
        self.context = (ssl_context or ssl.create_default_context()) if parts.scheme == "https" else None
        self._idle: ProcessLocal[deque[http.client.HTTPConnection]] = ProcessLocal(deque)
        self._owner_watch = ProcessLocal(lambda: OwnerWatch(self._open))
        self._long_call_watch = ProcessLocal(lambda: LongCallWatch(self._open))

    def exchange(
        self, request: _Request, deadline: float, has_timeout: bool, tries: int, fail_fast: bool
    ) -> Reply | tuple[CallError, float]:
        """Tries once: a reply, or an error and the seconds that the node wants to be left alone."""
        left = deadline - time.monotonic()
        try:
            connection = self._connect(min(left, OwnerWatch.PROBE_TIMEOUT_S) if fail_fast else left)
        except OSError as error:
            # Nothing was sent, so another try is safe.
            return _unanswered("unreachable", f"{self.url}: {error}", "no"), 0.0
        left = deadline - time.monotonic()
        node_ms = max(1, int(left * NODE_SHARE * 1000))
        try:
            connection.sock.settimeout(max(left, 0.001))
            headers = {**request.headers, "shardloom-timeout-ms": str(node_ms)} if has_timeout else request.headers
            with self._watch(connection.sock, has_timeout, fail_fast):
                connection.request(request.verb, request.target, request.body, headers)
                response = connection.getresponse()
                received = _headers_of(response)
                mismatch = self._pin.observe(self.origin, response.status, received)
                content = response.read()
        except (OSError, http.client.HTTPException) as error:
            connection.close()
            return _unanswered("no-answer", f"{self.url}: {error or type(error).__name__}", "unknown"), 0.0
        if response.will_close or len(self._idle.get()) >= IDLE_MAX:
            connection.close()
        else:
            self._idle.get().append(connection)
        if mismatch:
            return mismatch, 0.0
        if is_reply(response.status, received, content, is_pinned=self._pin.id is not None):
            return Reply(content, received, tries)
        return from_response(self.url, response.status, received, content), retry_after(received)

    def _watch(self, call: socket.socket, has_timeout: bool, fail_fast: bool) -> contextlib.AbstractContextManager[None]:
        if fail_fast:
            return self._owner_watch.get().watch(call)
        return contextlib.nullcontext() if has_timeout else self._long_call_watch.get().watch(call)

    def stream(self, request: _Request, silence: float, stop: Stop, tries: int) -> Generator[bytes, None, None]:
        """One connection of a feed, as `Source.read` describes it."""
        connection = None
        try:
            connection = self._connect(silence)
            connection.sock.settimeout(silence)
            stop.watch(connection.sock)
            connection.request(request.verb, request.target, headers=with_cluster(request.headers, self._pin.id))
            with connection.getresponse() as response:
                received = _headers_of(response)
                self._pin.observe_subscription(self.origin, response.status, received, tries)
                if response.status != 200:
                    raise rejection(self.url, response.status, received, _refusal(response), tries)
                if media_type(received) != "text/event-stream":
                    raise NoFeed("the response is not an event stream")
                yield b""
                while content := response.read1(READ_BYTES_MAX):
                    yield content
        except (OSError, http.client.HTTPException) as cause:
            code = "unreachable" if connection is None else "no-answer"
            raise TemporaryError(typed(_unanswered(code, f"{self.url}: {cause}", "no"), False, tries)) from None
        finally:
            if connection is not None:
                connection.close()

    def _connect(self, left: float) -> http.client.HTTPConnection:
        while True:
            try:
                idle = self._idle.get().pop()
            except IndexError:
                break
            if _is_open(idle):
                return idle
            idle.close()
        if left <= 0:
            raise TimeoutError("the deadline has passed")
        return self._open(min(left, CONNECT_S_MAX))

    def _open(self, wait: float) -> http.client.HTTPConnection:
        host, port = str(self._parts.hostname), self._parts.port
        connection: http.client.HTTPConnection
        if self._parts.scheme == "https":
            connection = http.client.HTTPSConnection(host, port, timeout=wait, context=self.context)
        else:
            connection = http.client.HTTPConnection(host, port, timeout=wait)
        connection.connect()
        connection.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return connection

    def close(self) -> None:
        idle = self._idle.get()
        while idle:
            idle.pop().close()


def _headers_of(response: http.client.HTTPResponse) -> dict[str, str]:
    return {name.lower(): value for name, value in response.getheaders()}


def _is_open(idle: http.client.HTTPConnection) -> bool:
    """What can be read before a request is sent is the end of the connection."""
    try:
        return not select.select([idle.sock], [], [], 0)[0]
    except ValueError:
        # Over the number of files that `select` takes.
        return False


def _bounded(seconds: float) -> float:
    return seconds and min(seconds, WAIT_S_MAX)


def _unanswered(code: str, detail: str, executed: Executed) -> CallError:
    return CallError(code, detail, executed=executed, retryable=executed == "no")


def _refusal(response: http.client.HTTPResponse) -> bytes:
    """The body of a feed's refusal. Its status holds even if the body breaks off."""
    try:
        return response.read(REFUSAL_BYTES_MAX)
    except (OSError, http.client.HTTPException):
        return b""


def _number(text: str | None) -> int | None:
    return int(text) if text is not None and text.isascii() and text.isdigit() else None
