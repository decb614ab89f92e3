"""Calls that other keys carry out, and that nobody waits for.

    from shardloom_guest import messages

    messages.send("bob", "receive", "30")
    messages.send("2030-01", "add", "30", workload="totals")

The handler of the receiving key is called with the method and body: once in effect, whatever fails meanwhile, and in the order in
which one key has sent to another. `request.sender` tells it who has. Like what is written to the state, messages are sent only if
the call replies.

By the import of this module the build knows that the component needs the interface.
"""

from shardloom_messages import Messages

from .failure import Failed, Invalid

__all__ = ["send"]

_messages = Messages(invalid=Invalid, failed=Failed)
send = _messages.send
