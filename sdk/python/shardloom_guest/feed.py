"""Tells those who follow the object of the call.

    from shardloom_guest import feed

    feed.hint("thinking", "12 %")
    feed.publish("moved", "e4")

What is not told refuses the call: as Invalid what is too large, as Failed anything else, and all in a question.

By the import of this module the build knows that the component needs the interface.
"""

from shardloom_followers import Feed

from .failure import Failed, Invalid

__all__ = ["hint", "publish", "recheck"]

_feed = Feed(invalid=Invalid, failed=Failed)
publish, hint, recheck = _feed.publish, _feed.hint, _feed.recheck
