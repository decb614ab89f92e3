"""Components of wasi:http in Python: what a guest exports, and what it works with.

    from shardloom_http import Bucket, Request, serve

    def answer(request: Request) -> str:
        # In shard scope, keys share a bucket, so the request's key is in its name: here, the first part of the path.
        visits = Bucket(f"visits/{request.segments[0]}")
        return f"{visits.increment(request.path)}\\n"

    IncomingHandler = serve(answer)

The component's export is the name `IncomingHandler` of the module that is built. Outside of a component, import
`shardloom_testing` first: it gives the module a world without a cluster.
"""

import shardloom_log as log
from shardloom_sender import Asker, Sender
from shardloom_start import at_start

from .bucket import Bucket, BucketRow
from .error import HttpError
from .gateway import wsgi
from .message import Request, Response, json_response
from .serve import serve
from .setting import config

__all__ = [
    "Asker",
    "Bucket",
    "BucketRow",
    "HttpError",
    "Request",
    "Response",
    "Sender",
    "at_start",
    "config",
    "json_response",
    "log",
    "serve",
    "wsgi",
]
