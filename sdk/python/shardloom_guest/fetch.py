"""Blocking outbound HTTP requests. Each host needs a grant, such as `--grant http:api.example.com`.

    from shardloom_guest import fetch

    prices = fetch.get("https://api.example.com/prices", timeout=5).json()
    for chunk in fetch.post("https://api.example.com/chat", json=prompt, stream=True).parts():
        feed.hint("token", chunk)

A request is not part of the call's transaction, and a rollback does not undo it.

Importing this module adds wasi:http to the component, and makes `urllib.request.urlopen` work.
"""

from __future__ import annotations

from functools import partial
from typing import Any

from shardloom_detached import is_detached
from shardloom_wasi_http import opener
from shardloom_wasi_http.client import Client
from shardloom_wasi_http.exchange import Reply, close_responses, describe
from shardloom_wasi_http.wire import error_name

from .failure import Failed
from .serve import call_cleanups

__all__ = ["FetchError", "Reply", "delete", "get", "head", "patch", "post", "put", "request"]


class FetchError(Failed):
    """No response arrived, or its body was interrupted. If uncaught, it rejects the call."""

    def __init__(self, host: str, code: Any) -> None:
        super().__init__(describe(host, code))
        #: The wasi:http error code, such as `HTTP-request-denied` or `connection-timeout`.
        self.code = error_name(code)


request = Client(FetchError).request
get = partial(request, "GET")
head = partial(request, "HEAD")
post = partial(request, "POST")
put = partial(request, "PUT")
patch = partial(request, "PATCH")
delete = partial(request, "DELETE")

if not is_detached:
    opener.install()
call_cleanups.append(close_responses)
