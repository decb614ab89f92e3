"""Requests to other hosts, which the deploy is to grant: `--grant http:api.example.com`.

    from shardloom_http import fetch

    reply = fetch.get("https://api.example.com/prices", timeout=5)
    prices = reply.json()

Redirects are followed. A reply of any status is returned; where there is none, a FetchError names the cause. A request is no part of
the transaction: it has been sent, even if all else is taken back.

`urllib.request.urlopen` works as well, once this module is imported. By the import the build knows that the component sends requests.
"""

from __future__ import annotations

from functools import partial
from typing import Any

from shardloom_wasi_http import opener
from shardloom_wasi_http.client import Client
from shardloom_wasi_http.exchange import Reply, describe
from shardloom_wasi_http.wire import error_name

from .error import HttpError

__all__ = ["FetchError", "Reply", "delete", "get", "head", "patch", "post", "put", "request"]


class FetchError(HttpError):
    """No response arrived, or its body was interrupted. If uncaught, it produces a 502 response."""

    def __init__(self, host: str, why: Any) -> None:
        super().__init__(502, describe(host, why))
        #: The wasi:http error code, such as `HTTP-request-denied` or `connection-timeout`.
        self.code = error_name(why)


request = Client(FetchError).request
get = partial(request, "GET")
head = partial(request, "HEAD")
post = partial(request, "POST")
put = partial(request, "PUT")
patch = partial(request, "PATCH")
delete = partial(request, "DELETE")

opener.install()
