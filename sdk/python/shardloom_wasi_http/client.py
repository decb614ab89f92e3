"""The `fetch` functions of both kinds of component: encodes the body and follows redirects."""

from __future__ import annotations

from collections.abc import AsyncIterable, Iterable, Iterator, Mapping
from datetime import timedelta
from typing import Any
from urllib.parse import urljoin, urlsplit

from shardloom_text import bytes_of, json_text

from .body import Headers, set_default_header
from .exchange import ErrorFactory, Reply, exchange, target_of
from .waiting import Wait, block, run_blocking
from .wire import Chunks

#: Maximum redirects per request, so that a redirect loop ends.
REDIRECTS_MAX = 10
#: Headers that are not forwarded to another origin.
CREDENTIAL_HEADERS = {"authorization", "cookie"}
BODY_HEADERS = {"content-encoding", "content-length", "content-type"}


class AsyncClient:
    def __init__(self, to_exception: ErrorFactory, wait: Wait) -> None:
        self._to_exception = to_exception
        self._wait = wait

    async def request(
        self,
        method: str,
        url: str,
        *,
        body: str | bytes | Chunks | None = None,
        json: Any = None,
        headers: Mapping[str, str] | Iterable[tuple[str, str]] = (),
        timeout: float | timedelta | None = None,
        stream: bool = False,
    ) -> Reply:
        """Sends a request. The body is text, bytes, an iterator of chunks, or the value in `json`.

        `timeout` applies separately to the connection, the response headers and each chunk. With `stream`,
        returns as soon as the headers arrive.
        """
        pairs: Headers = list(headers.items() if isinstance(headers, Mapping) else headers)
        if json is not None:
            body = json_text(json).encode()
            set_default_header(pairs, "content-type", "application/json")
        elif body is None:
            body = b""
        elif isinstance(body, str) and body:
            set_default_header(pairs, "content-type", "text/plain; charset=utf-8")
        # Some servers reject requests without it.
        set_default_header(pairs, "user-agent", "shardloom")
        content = body if isinstance(body, (Iterator, AsyncIterable)) else bytes_of(body)
        method = method.upper()
        for redirects in range(REDIRECTS_MAX + 1):
            reply = await exchange(method, url, pairs, content, timeout, self._to_exception, self._wait)
            location = _location(reply)
            if location is None or redirects == REDIRECTS_MAX:
                break
            if reply.status == 303 or (reply.status < 303 and method == "POST"):
                method, content = ("HEAD" if method == "HEAD" else "GET"), b""
                pairs = _without(BODY_HEADERS, pairs)
            elif not isinstance(content, bytes):
                # A streamed body cannot be sent twice.
                break
            if urlsplit(location)[:2] != urlsplit(url)[:2]:
                pairs = _without(CREDENTIAL_HEADERS, pairs)
            reply.close()
            url = location
        if not stream:
            with reply:
                await reply.read()
        return reply


class Client:
    def __init__(self, to_exception: ErrorFactory) -> None:
        self._client = AsyncClient(to_exception, block)

    def request(
        self,
        method: str,
        url: str,
        *,
        body: str | bytes | Iterator[str | bytes] | None = None,
        json: Any = None,
        headers: Mapping[str, str] | Iterable[tuple[str, str]] = (),
        timeout: float | timedelta | None = None,
        stream: bool = False,
    ) -> Reply:
        """Sends a request. The body is text, bytes, an iterator of chunks, or the value in `json`.

        `timeout` applies separately to the connection, the response headers and each chunk. With `stream`,
        returns as soon as the headers arrive, and `parts()` reads the body.
        """
        return run_blocking(
            self._client.request(
                method, url, body=body, json=json, headers=headers, timeout=timeout, stream=stream
            )
        )


def _location(reply: Reply) -> str | None:
    """Returns the target of a redirect, if a request can be sent to it."""
    location = reply.header("location")
    if reply.status not in (301, 302, 303, 307, 308) or not location:
        return None
    try:
        return target_of(urljoin(reply.url, location)).geturl()
    except ValueError:
        return None


def _without(names: set[str], headers: Headers) -> Headers:
    return [pair for pair in headers if pair[0].lower() not in names]
