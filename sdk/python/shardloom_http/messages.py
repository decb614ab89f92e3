"""Requests that other keys answer, and that nobody waits for.

    from shardloom_http import messages

    messages.send("bob", "/bob/receive", "30")
    messages.send("2030-01", "/2030-01/add", "30", workload="totals")

The path gets a POST with the body, for the receiving key: once in effect, whatever fails meanwhile, and in the order in which one key
has sent to another. `request.sender` tells who has. From status 400 on nothing of such a request remains: below 500 the message is
given up, from there on it is tried again. What is not taken is an HttpError of status 500, with the host's words.

A component that sends messages runs on Shardloom alone.
"""

from functools import partial

from shardloom_messages import Messages

from .error import HttpError

__all__ = ["send"]

_messages = Messages(invalid=partial(HttpError, 500), failed=partial(HttpError, 500))
send = _messages.send
