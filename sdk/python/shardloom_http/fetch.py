"""Requests to other hosts, which the deploy is to grant: `--grant http:api.example.com`.

    from shardloom_http import fetch

    reply = fetch.get("https://api.example.com/prices", timeout=5)
    prices = reply.json()

Redirects are followed. A reply of any status is returned; where there is none, a FetchError names the cause. A request is no part of
the transaction: it has been sent, even if all else is taken back.

`urllib.request.urlopen` works as well, once this module is imported. By the import the build knows that the component sends requests.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from datetime import timedelta
from functools import partial
from typing import Any
from urllib.parse import urljoin, urlsplit

from shardloom_text import bytes_of, json_text

from . import opener
from .body import Headers
from .exchange import FetchError, Reply, exchange, target_of
from .message import name_type

__all__ = ["FetchError", "Reply", "delete", "get", "head", "patch", "post", "put", "request"]

REDIRECTS_MAX = 10
#: Headers that are for one host alone.
PRIVATE = {"authorization", "cookie"}
#: Headers that tell of a body.
OF_BODY = {"content-encoding", "content-length", "content-type"}


def request(
    method: str,
    url: str,
    *,
    body: str | bytes | Iterator[str | bytes] = b"",
    json: Any = None,
    headers: Mapping[str, str] | Iterable[tuple[str, str]] = (),
    timeout: float | timedelta | None = None,
    stream: bool = False,
) -> Reply:
    """Sends a request, with a body of text, bytes, parts as they come, or a value as `json`.

    The timeout is that of the connection, of the reply's head, and of each part of its body. With `stream` the reply is returned with its
    head, and its body is read by `parts()`.
    """
    given: Headers = list(headers.items() if isinstance(headers, Mapping) else headers)
    if json is not None:
        body = json_text(json).encode()
        name_type(given, "application/json")
    elif isinstance(body, str) and body:
        name_type(given, "text/plain; charset=utf-8")
    if not any(name.lower() == "user-agent" for name, _ in given):
        # Some hosts refuse who does not say it.
        given.append(("user-agent", "shardloom"))
    content = body if isinstance(body, Iterator) else bytes_of(body)
    method = method.upper()
    for _ in range(REDIRECTS_MAX + 1):
        reply = exchange(method, url, given, content, timeout)
        to = _redirected(reply)
        if to is None:
            break
        if reply.status == 303 or (reply.status < 303 and method == "POST"):
            method, content = ("HEAD" if method == "HEAD" else "GET"), b""
            given = _without(OF_BODY, given)
        elif isinstance(content, Iterator):
            # What was read for the first host is not there for the next.
            break
        if urlsplit(to)[:2] != urlsplit(url)[:2]:
            given = _without(PRIVATE, given)
        url = to
    if not stream:
        # What is wrong with the body is told here.
        _ = reply.body
    return reply


get = partial(request, "GET")
head = partial(request, "HEAD")
post = partial(request, "POST")
put = partial(request, "PUT")
patch = partial(request, "PATCH")
delete = partial(request, "DELETE")


def _redirected(reply: Reply) -> str | None:
    """Where a reply says to go, if a request can go there."""
    location = reply.header("location")
    if reply.status not in (301, 302, 303, 307, 308) or not location:
        return None
    try:
        return target_of(urljoin(reply.url, location)).geturl()
    except ValueError:
        return None


def _without(names: set[str], headers: Headers) -> Headers:
    return [pair for pair in headers if pair[0].lower() not in names]


opener.install()
