"""Sends the requests of `urllib.request.urlopen` through wasi:http."""

from __future__ import annotations

import io
from http.client import HTTPMessage, responses
from typing import Any
from urllib import request as library
from urllib.error import URLError
from urllib.response import addinfourl

from .exchange import Reply, describe, exchange
from .waiting import block, run_blocking
from .wire import error_name


class Handler(library.AbstractHTTPHandler):
    """Opens http and https URLs."""

    http_request = https_request = library.AbstractHTTPHandler.do_request_

    def http_open(self, request: library.Request) -> Response:
        headers = [pair for pair in request.header_items() if pair[0].lower() != "content-length"]
        # The default timeout is a sentinel object.
        timeout = request.timeout if isinstance(request.timeout, (int, float)) else None
        method, body = request.get_method(), _body(request.data)
        reply = run_blocking(exchange(method, request.full_url, headers, body, timeout, _error, block))
        return Response(reply)

    https_open = http_open


class Response(addinfourl):
    def __init__(self, reply: Reply) -> None:
        headers = HTTPMessage()
        for name, value in reply.headers:
            headers[name] = value
        super().__init__(io.BufferedReader(_BodyReader(reply)), headers, reply.url, reply.status)
        self.msg = self.reason = responses.get(reply.status, "")


class _BodyReader(io.RawIOBase):
    def __init__(self, reply: Reply) -> None:
        self._reply = reply
        self._chunks = reply.parts()
        self._unread = memoryview(b"")

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if not self._unread:
            self._unread = memoryview(next(self._chunks, b""))
        count = min(len(buffer), len(self._unread))
        buffer[:count] = self._unread[:count]
        self._unread = self._unread[count:]
        return count

    def close(self) -> None:
        self._reply.close()
        super().close()


def install() -> None:
    """Replaces the default opener, whose handlers need sockets."""
    opener = library.OpenerDirector()
    for handler in [
        Handler,
        library.DataHandler,
        library.HTTPDefaultErrorHandler,
        library.HTTPErrorProcessor,
        library.HTTPRedirectHandler,
        library.UnknownHandler,
    ]:
        opener.add_handler(handler())
    library.install_opener(opener)


def _error(host: str, code: Any) -> URLError:
    message = describe(host, code)
    return URLError(TimeoutError(message) if "timeout" in error_name(code) else message)


def _body(data: Any) -> bytes:
    """Reads urllib's request data, which is bytes, a file or an iterable of chunks."""
    if data is None:
        return b""
    whole = data.read() if hasattr(data, "read") else data
    return whole if isinstance(whole, bytes) else b"".join(whole)
