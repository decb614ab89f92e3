"""Tells those who follow the object of the request.

    from shardloom_http import feed

    feed.hint("thinking", "12 %")
    feed.publish("moved", "e4")

What is not told is an HttpError of status 500, with the host's words. Nothing is told in a question, or once the response has begun.

A component that tells its followers runs on Shardloom alone.
"""

from functools import partial

from shardloom_followers import Feed

from .error import HttpError

__all__ = ["hint", "publish", "recheck"]

_feed = Feed(invalid=partial(HttpError, 500), failed=partial(HttpError, 500))
publish, hint, recheck = _feed.publish, _feed.hint, _feed.recheck
