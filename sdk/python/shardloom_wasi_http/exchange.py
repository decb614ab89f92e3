"""Sends one request through `wasi:http/outgoing-handler`."""

from __future__ import annotations

import json
import re
import weakref
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import dataclass, field
from datetime import timedelta
from functools import partial
from typing import Any
from urllib.parse import SplitResult, quote, urlsplit

from componentize_py_types import Err
from shardloom_time import MILLISECONDS_MAX, milliseconds
from wit_world.imports import outgoing_handler, types

from .body import BODY, Body, Headers, Message
from .pending import PendingResponse
from .slots import SLOTS, slots
from .waiting import Wait, block
from .wire import Chunks, Parts, break_cycle, error_name, fields_of, headers_of, write

METHODS = {"CONNECT", "DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT", "TRACE"}
#: Methods whose requests have a length even without a body, because some servers require one.
BODY_METHODS = {"PATCH", "POST", "PUT"}
#: Headers that describe the connection, which belongs to the node. They are dropped.
CONNECTION_HEADERS = {
    "connection",
    "host",
    "http2-settings",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "transfer-encoding",
    "upgrade",
}
#: The characters that need no percent-encoding, besides letters and digits.
PATH_SAFE = "/%:@!$&'()*+,;=~"
QUERY_SAFE = f"{PATH_SAFE}?"
#: Explanations of the error codes whose names are not enough.
ADVICE = {
    "HTTP-request-denied": "the workload has no grant for this host: deploy with `--grant http:{host}`",
    "destination-IP-prohibited": (
        "components cannot connect to the local machine or to cluster nodes, "
        "and the grants http:public and http:*.DOMAIN reach only public addresses"
    ),
    "connection-limit-reached": (
        f"no request slot is free: an instance has {SLOTS}, so read or close each streamed response; "
        "if the node is busy, raise its limits.outgoing_requests_max"
    ),
}

#: Creates the exception for a failed request, from the host and the wasi:http error code.
ErrorFactory = Callable[[str, Any], Exception]

_response_bodies: weakref.WeakSet[Parts] = weakref.WeakSet()


def describe(host: str, code: types.ErrorCode) -> str:
    """Returns the error message for a failed request."""
    name = error_name(code)
    payload = getattr(code, "value", None)
    detail = ADVICE[name].format(host=host) if name in ADVICE else getattr(payload, "rcode", payload)
    return ": ".join([host, name, *([detail] if isinstance(detail, str) else [])])


@dataclass(frozen=True)
class _AsyncChunks(AsyncIterator[bytes]):
    """Iterates over a body. Unlike an async generator, it can continue after a read is cancelled."""

    chunks: Iterator[bytes]
    wait: Wait

    async def __anext__(self) -> bytes:
        chunks = self.chunks
        chunk = await chunks.read(self.wait) if isinstance(chunks, Parts) else next(chunks, b"")
        if not chunk:
            raise StopAsyncIteration
        return chunk


@dataclass(frozen=True)
class Reply(Message):
    """The response to an outbound request. `async for` yields the chunks of a streamed body."""

    #: The URL after all redirects.
    url: str
    status: int
    #: The headers in order, with lowercase names.
    headers: Headers
    _chunks: Parts = field(repr=False, compare=False)
    _wait: Wait = field(repr=False, compare=False)
    #: The whole body. To stream it, use `parts()`.
    body: Body = BODY

    def text(self) -> str:
        """Decodes the body with the charset in `content-type`, or as UTF-8."""
        charset = re.search(r"charset=[\"']?([\w.:-]+)", self.header("content-type") or "", re.IGNORECASE)
        try:
            return self.body.decode(charset[1] if charset else "utf-8", "replace")
        except LookupError:
            return self.body.decode("utf-8", "replace")

    def json(self) -> Any:
        """Parses the body. Raises ValueError if it is not JSON."""
        return json.loads(self.body)

    async def read(self) -> bytes:
        """Waits for the whole body. Afterwards `body`, `text()` and `json()` do not block."""
        content = Body.content(self)
        if content.cached is None:
            content.check_unread()
            content.cached = b"".join([chunk async for chunk in self])
        return content.cached

    def __aiter__(self) -> AsyncIterator[bytes]:
        return _AsyncChunks(self.parts(), self._wait)

    def close(self) -> None:
        """Discards the unread part of the body, and frees the connection."""
        self._chunks.close()

    def __enter__(self) -> Reply:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def __aenter__(self) -> Reply:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()


async def exchange(
    method: str,
    url: str,
    headers: Headers,
    body: bytes | Chunks,
    timeout: float | timedelta | None,
    to_exception: ErrorFactory,
    wait: Wait,
) -> Reply:
    """Sends a request and waits for the response headers."""
    target = target_of(url)
    headers = [pair for pair in headers if pair[0].lower() not in CONNECTION_HEADERS]
    if isinstance(body, Reply) and Body.content(body).cached is None:
        body = body.parts()
    if isinstance(body, bytes) and (body or method in BODY_METHODS):
        # Some servers reject chunked bodies.
        headers = [pair for pair in headers if pair[0].lower() != "content-length"]
        headers.append(("content-length", str(len(body))))
    host = target.netloc.encode("idna").decode()
    fail = partial(to_exception, host)
    timeout_ns = None if timeout is None else _nanoseconds(timeout)
    if not (slots.take() if wait is block else await slots.wait_and_take()):
        raise fail(types.ErrorCode_ConnectionLimitReached())
    pending = PendingResponse(timeout_ns, fail, wait)
    try:
        request = _request(method, target, host, headers)
        outgoing_body = request.body() if body else None
        try:
            future = outgoing_handler.handle(request, _options(timeout_ns))
        except Err as error:
            break_cycle(error)
            raise fail(error.value) from None
        with future:
            if outgoing_body is not None:
                await _send(outgoing_body, body, wait, partial(pending.wait_for_capacity, future))
            response, chunks = await pending.receive(future)
    except BaseException:
        pending.abandon()
        raise
    _response_bodies.add(chunks)
    return Reply(url, response.status(), headers_of(response), chunks, wait, chunks)


def close_responses() -> None:
    """Closes every open response, so that none outlives its call in a reused instance."""
    for chunks in list(_response_bodies):
        chunks.close()
    _response_bodies.clear()


def target_of(url: str) -> SplitResult:
    """Splits a URL. Raises ValueError if a request cannot be sent to it."""
    target = urlsplit(url)
    if target.scheme not in ("http", "https") or not target.hostname:
        raise ValueError("the URL must start with http:// or https:// and include a host")
    if target.username is not None:
        raise ValueError("the URL must not contain credentials: use the authorization header")
    return target


def _request(method: str, target: SplitResult, host: str, headers: Headers) -> types.OutgoingRequest:
    request = types.OutgoingRequest(fields_of(headers, "the request"))
    query = f"?{quote(target.query, QUERY_SAFE)}" if target.query else ""
    try:
        if method in METHODS:
            request.set_method(getattr(types, f"Method_{method.capitalize()}")())
        else:
            request.set_method(types.Method_Other(method))
        request.set_scheme(types.Scheme_Https() if target.scheme == "https" else types.Scheme_Http())
        request.set_authority(host)
        request.set_path_with_query(quote(target.path or "/", PATH_SAFE) + query)
    except Err:
        raise ValueError(f"invalid method or URL in the {method} request to {host}") from None
    return request


def _nanoseconds(timeout: float | timedelta) -> int:
    return min(milliseconds(timeout, "a request") * 1_000_000, MILLISECONDS_MAX)


def _options(nanoseconds: int | None) -> types.RequestOptions | None:
    if nanoseconds is None:
        return None
    options = types.RequestOptions()
    options.set_connect_timeout(nanoseconds)
    options.set_first_byte_timeout(nanoseconds)
    options.set_between_bytes_timeout(nanoseconds)
    return options


async def _send(
    outgoing: types.OutgoingBody, body: bytes | Chunks, wait: Wait, wait_for_capacity: Wait
) -> None:
    try:
        if isinstance(body, bytes):
            await write(outgoing, body, None, wait, wait_for_capacity)
        else:
            await write(outgoing, b"", body, wait, wait_for_capacity)
    except Err as error:
        # A server may respond without reading the whole body. The response reports any real error.
        break_cycle(error)
