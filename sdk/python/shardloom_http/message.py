"""A request as a handler gets it, and the response that it makes."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any
from urllib.parse import parse_qsl, unquote

from shardloom_sender import FRAME_HEADER, HEADER, Asker, Sender, socket_of
from shardloom_text import bytes_of, json_text
from shardloom_wasi_http.body import BODY, Body, Headers, Message, set_default_header

from .error import HttpError


@dataclass(frozen=True)
class Request(Message):
    """One request, with its body."""

    #: `GET` and the like.
    method: str
    #: The path behind the workload's name, as it came.
    path: str
    #: The query as it came, without its question mark.
    query_text: str
    #: The headers, in order, names in lower case.
    headers: Headers
    #: The body, whole; `parts()` reads it as it comes.
    body: Body = BODY
    #: `http` or `https`.
    scheme: str = "http"
    #: The host that the caller means, and its port if it says one.
    authority: str = ""

    @property
    def segments(self) -> list[str]:
        """The parts of the path between its slashes, decoded: `["a", "b c"]` of `/a/b%20c`."""
        with _decoding("the path"):
            return [unquote(part, errors="strict") for part in self.path.split("/")[1:]]

    def query(self, name: str) -> str | None:
        """The first parameter of the query that has this name."""
        with _decoding("the query"):
            pairs = parse_qsl(self.query_text, keep_blank_values=True, errors="strict")
        return next((value for given, value in pairs if given == name), None)

    def cookie(self, name: str) -> str | None:
        """The first cookie of a name, without its quotes."""
        for header, line in self.headers:
            if header != "cookie":
                continue
            for pair in line.split(";"):
                given, _, value = pair.partition("=")
                if given.strip() == name:
                    value = value.strip()
                    quoted = len(value) > 1 and value[0] == value[-1] == '"'
                    return value[1:-1] if quoted else value
        return None

    @property
    def sender(self) -> Sender | None:
        """Who has sent this request as a message; None for any other."""
        return Sender.of(self.header(HEADER))

    @property
    def asker(self) -> Asker | None:
        """Whose handler asks this as a question; None for any other request, a client's question included."""
        return Asker.of(self.header(HEADER))

    @property
    def socket(self) -> str | None:
        """The id of the socket whose message this is, or whose end it tells; None for any other request."""
        return socket_of(self.header(HEADER))

    @property
    def frame(self) -> str | None:
        """The frame type of a WebSocket message: `text` or `binary`. None for any other call."""
        return self.header(FRAME_HEADER)

    def text(self) -> str:
        """The body as text; raises an HttpError of 400 where it is not UTF-8."""
        try:
            return self.body.decode()
        except UnicodeDecodeError:
            raise HttpError(400, "the body must be UTF-8") from None

    def json(self) -> Any:
        """The body as the JSON value that it is; raises an HttpError of 400 where it is none."""
        text = self.text()
        try:
            return json.loads(text)
        except ValueError as error:
            raise HttpError(400, f"the body must be JSON: {error}") from None


class Response:
    """One response: text, bytes, or nothing for a body. From status 500 on, whatever the request wrote is gone.

    An iterator of parts is sent as it goes on, where the workload is deployed with `--stream`. The state can be used until it has
    given its first part, and until then it may raise an HttpError.
    """

    def __init__(
        self,
        body: str | bytes | Iterator[str | bytes] = b"",
        status: int = 200,
        headers: Mapping[str, str] | Iterable[tuple[str, str]] = (),
    ) -> None:
        self.status = status
        #: The body, or its beginning, which `stream` follows.
        self.body = b""
        self.stream: Iterator[str | bytes] = iter(())
        if isinstance(body, Iterator):
            self.stream = body
        else:
            self.body = bytes_of(body)
        self.headers: Headers = list(headers.items() if isinstance(headers, Mapping) else headers)
        if isinstance(body, str) and body:
            set_default_header(self.headers, "content-type", "text/plain; charset=utf-8")


def json_response(
    value: Any, status: int = 200, headers: Mapping[str, str] | Iterable[tuple[str, str]] = ()
) -> Response:
    """A response of JSON, without blanks and with all characters as they are."""
    response = Response(bytes_of(json_text(value)), status, headers)
    set_default_header(response.headers, "content-type", "application/json")
    return response


class _decoding:
    """Turns what is not percent-encoded UTF-8 into the response that the caller should get."""

    def __init__(self, what: str) -> None:
        self.what = what

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind is not None and issubclass(kind, UnicodeDecodeError):
            raise HttpError(400, f"{self.what} must be percent-encoded UTF-8") from None
