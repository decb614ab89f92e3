"""Serves an application of WSGI (PEP 3333), as those of Flask, Django and Bottle are."""

from __future__ import annotations

import io
import sys
from collections.abc import Callable, Iterable, Iterator
from itertools import chain
from typing import Any
from urllib.parse import unquote

from shardloom_wasi_http.body import Headers

from .message import Request, Response
from .serve import serve

Application = Callable[[dict[str, Any], Any], Iterable[bytes]]

#: Headers of the connection, which are the host's to set.
NOT_SENT = {"connection", "host", "http2-settings", "keep-alive", "proxy-connection", "transfer-encoding", "upgrade"}

#: Those that are served: by them the build knows that it is to put in templates and static files.
applications: list[Application] = []


def wsgi(application: Application) -> type:
    """Makes the component's export of it: `IncomingHandler = wsgi(app)`.

    A request is a transaction as with `serve`: the 500 by which a framework answers an exception takes back what was written.
    """
    applications.append(application)
    return serve(lambda request: _Call().response(application, request))


class _Call:
    """One request to an application."""

    def __init__(self) -> None:
        self._head: tuple[int, Headers] | None = None
        self._has_begun = False
        #: What the application has given to `write`, and was not sent yet.
        self._written: list[bytes] = []

    def response(self, application: Application, request: Request) -> Response:
        """Runs the application up to the first part of its body: until then it may change its head."""
        # Only the response holds it, so the body is closed with that, also where the caller hangs up.
        parts = self._parts_of(application(_environ(request), self._start_response))
        first = next(parts, b"")
        if self._head is None:
            raise RuntimeError("the application did not call start_response")
        self._has_begun = True
        return Response(chain([first], parts), *self._head)

    def _start_response(self, status: str, headers: Headers, exc_info: Any = None) -> Callable[[bytes], None]:
        if exc_info is not None and self._has_begun:
            raise exc_info[1].with_traceback(exc_info[2])
        if exc_info is None and self._head is not None:
            raise RuntimeError("the application called start_response twice")
        sent = [(name, _text(value)) for name, value in headers if name.lower() not in NOT_SENT]
        self._head = int(status.partition(" ")[0]), sent
        return self._written.append

    def _parts_of(self, body: Iterable[bytes]) -> Iterator[bytes]:
        try:
            for part in body:
                yield from filter(None, [*self._taken(), part])
            yield from filter(None, self._taken())
        finally:
            if hasattr(body, "close"):
                body.close()

    def _taken(self) -> list[bytes]:
        taken = self._written.copy()
        self._written.clear()
        return taken


class _Input(io.RawIOBase):
    """A body that comes in parts, as a file."""

    def __init__(self, parts: Iterator[bytes]) -> None:
        self._parts = parts
        self._left = memoryview(b"")

    def readable(self) -> bool:
        return True

    def readinto(self, into: Any) -> int:
        self._left = self._left or memoryview(next(self._parts, b""))
        count = min(len(into), len(self._left))
        into[:count], self._left = self._left[:count], self._left[count:]
        return count


def _environ(request: Request) -> dict[str, Any]:
    environ: dict[str, Any] = {}
    for name, value in request.headers:
        # `shardloom_caller` would pass for `shardloom-caller`, which no client can send.
        if "_" not in name:
            key = ("" if name in ("content-length", "content-type") else "HTTP_") + name.upper().replace("-", "_")
            before = environ[key] + ("; " if name == "cookie" else ", ") if key in environ else ""
            environ[key] = before + value.encode().decode("latin-1")
    if "CONTENT_LENGTH" not in environ and request.body:
        # Many applications read no body whose length they are not told.
        environ["CONTENT_LENGTH"] = str(len(request.body))
    # The node says by which way the request has come; callers cannot.
    scheme = environ.get("HTTP_X_FORWARDED_PROTO", request.scheme)
    host = environ.get("HTTP_X_FORWARDED_HOST", request.authority)
    name, colon, port = host.rpartition(":")
    if not colon or "]" in port:
        name, port = host, "443" if scheme == "https" else "80"
    return environ | {
        "REQUEST_METHOD": request.method,
        "SCRIPT_NAME": _bytes(environ.get("HTTP_X_FORWARDED_PREFIX", "")),
        "PATH_INFO": _bytes(request.path.encode().decode("latin-1")),
        "QUERY_STRING": request.query_text.encode().decode("latin-1"),
        "HTTP_HOST": host,
        "SERVER_NAME": name,
        "SERVER_PORT": port,
        "SERVER_PROTOCOL": "HTTP/1.1",
        "REMOTE_ADDR": environ.get("HTTP_X_FORWARDED_FOR", "").partition(",")[0].strip(),
        "shardloom.sender": request.sender,
        "shardloom.asker": request.asker,
        "shardloom.socket": request.socket,
        "wsgi.version": (1, 0),
        "wsgi.url_scheme": scheme,
        "wsgi.input": io.BufferedReader(_Input(request.parts())),
        "wsgi.input_terminated": True,
        "wsgi.errors": sys.stderr,
        "wsgi.multithread": False,
        "wsgi.multiprocess": True,
        "wsgi.run_once": False,
    }


def _bytes(path: str) -> str:
    """A path as WSGI has it: decoded, with a character for each byte."""
    return unquote(path, "latin-1")


def _text(value: str) -> str:
    """The text that a header of WSGI stands for: the SDK sends UTF-8."""
    try:
        return value.encode("latin-1").decode()
    except UnicodeError:
        return value
