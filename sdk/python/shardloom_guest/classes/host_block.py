"""Temporarily blocks host functions that code can reach without `self`, such as those behind `fetch`."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import NoReturn

#: Function names by the name of their module in the generated bindings.
Functions = Mapping[str, tuple[str, ...]]

REQUESTS: Functions = {"outgoing_handler": ("handle",)}
#: Every function that has an effect outside the instance.
EFFECTS: Functions = {
    **REQUESTS,
    "binary_feed": ("publish", "hint"),
    "calendar": ("repeat",),
    "erasure": ("erase",),
    "expiry": ("set",),
    "feed": ("publish", "hint", "recheck"),
    "logging": ("log",),
    "messages": ("send",),
    "shardloom_shard_store": ("set", "delete"),
    "sockets": ("send", "broadcast", "close", "attach"),
    "timers": ("set", "cancel"),
}


@contextmanager
def blocked(functions: Functions, reason: str, on_use: Callable[[str], None] | None = None) -> Iterator[None]:
    """Makes the functions raise RuntimeError."""

    def reject(*_: object) -> NoReturn:
        if on_use:
            on_use(reason)
        raise RuntimeError(reason)

    originals = [
        (module, name, getattr(module, name))
        for interface, names in functions.items()
        if (module := sys.modules.get(f"wit_world.imports.{interface}"))
        for name in names
    ]
    for module, name, _ in originals:
        setattr(module, name, reject)
    try:
        yield
    finally:
        for module, name, original in originals:
            setattr(module, name, original)
