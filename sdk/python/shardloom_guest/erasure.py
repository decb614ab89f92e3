"""Has an object forgotten.

By the import of this module the build knows that the component needs the interface.
"""

from wit_world.imports import erasure as host

from .state import _written

__all__ = ["erase"]


def erase() -> None:
    """Erases the object of the call once the call has replied: values, timers, waiting messages, and earlier replies.

    What this call writes goes, too; the messages that it sends arrive. Raises Invalid where the state belongs to the shard.
    """
    with _written():
        host.erase()
