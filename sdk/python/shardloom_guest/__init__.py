"""Shard handlers in Python: what a guest exports, and what it works with.

    from shardloom_guest import Request, methods, state

    def add(request: Request) -> str:
        total = state.get_json(request.key, 0) + request.json()
        state.set_json(request.key, total)
        return str(total)

    Handler = methods({"add": add})

The component's export is the name `Handler` of the module that is built. Outside of a component, import
`shardloom_testing` first: it gives the module a world without a cluster.
"""

from importlib import import_module
from typing import TYPE_CHECKING

import shardloom_detached  # noqa: F401
import shardloom_log as log
from shardloom_sender import Asker, Sender
from shardloom_start import at_start

from . import state
from .failure import Conflict, Failed, Failure, Invalid, NotFound
from .request import Reply, Request, json_reply, reply, text_reply
from .serve import methods, serve
from .where import config, place

if TYPE_CHECKING:
    from .classes.durable import Durable
    from .classes.events import Event
    from .classes.methods import call, internal, query
    from .classes.sockets import Socket
else:

    def __getattr__(name: str) -> object:
        """Imports classes on first use, because they need interfaces that other handlers do not import."""
        if name not in _CLASS_MODULES:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return getattr(import_module(f"{__name__}.classes.{_CLASS_MODULES[name]}"), name)


_CLASS_MODULES = {
    "Durable": "durable",
    "Event": "events",
    "Socket": "sockets",
    "call": "methods",
    "internal": "methods",
    "query": "methods",
}

__all__ = [
    "Asker",
    "Conflict",
    "Durable",
    "Event",
    "Failed",
    "Failure",
    "Invalid",
    "NotFound",
    "Reply",
    "Request",
    "Sender",
    "Socket",
    "at_start",
    "call",
    "config",
    "internal",
    "json_reply",
    "log",
    "methods",
    "place",
    "query",
    "reply",
    "serve",
    "state",
    "text_reply",
]
