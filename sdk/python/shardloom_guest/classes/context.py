"""Limits an instance's access to the host to the call that it is running."""

from __future__ import annotations

from collections.abc import Callable
from types import CoroutineType
from typing import Any

from shardloom_call import Call

from ..request import Request

#: The attribute of an instance that holds its `Context`.
CONTEXT = "_shardloom_context"


class Context:
    """The link between one instance and its calls. Every operation of the instance checks it first."""

    def __init__(self, key: str, reserved_prefix: str | None = None) -> None:
        self.key = key
        #: The start of the state keys and timer names that belong to a library, and are hidden from the
        #: class.
        self.reserved_prefix = reserved_prefix
        #: None between calls, so that a leaked reference cannot act in another object's transaction.
        self.request: Request | None = None
        #: The code that is running, if it may not write.
        self.read_only: str | None = None
        #: The reason that all operations are rejected at the moment.
        self.blocked: str | None = None
        #: Receives the message of each such rejection.
        self.on_blocked: Callable[[str], None] | None = None
        #: The value of `shardloom-outcome` in the reply.
        self.outcome: str | None = None
        self.has_written = False
        #: The mutable results of `state.get`, each with its key and a function that returns it unchanged.
        #: None where a change in memory is not a mistake.
        self.copies: list[tuple[str, object, Callable[[], object]]] | None = None
        #: The state keys that have been read with a type, which restores the keys of a dict.
        self.typed_keys: set[str] = set()
        #: Whether the fields may differ from the state, so that a resident instance must be dropped.
        self.is_stale = False
        #: Whether the instance is kept for later calls.
        self.is_resident = False
        #: Whether the reply asks the node to keep the component's instance for a workflow's run.
        self.wants_promotion = False
        #: Ends the suspended code of a kept instance.
        self.close: Callable[[], None] | None = None
        #: The instance of the class, between the calls of a resident object.
        self.instance: Any = None
        #: A workflow's journal, which outlives a stale instance.
        self.journal: Any = None
        #: The coroutines of the exposed methods that the call has invoked.
        self.coroutines: list[CoroutineType[Any, Any, Any]] = []
        #: The `socket.data` values that the call has read, with their stored JSON, by socket ID.
        self.socket_data: dict[str, tuple[Any, bytes]] = {}

    def begin(self, request: Request) -> None:
        self.request = request
        # An SQL connection is reachable without `self`.
        if Call.current is not None:
            Call.current.check_sql = self._check_sql

    def is_reserved(self, name: str) -> bool:
        return self.reserved_prefix is not None and name.startswith(self.reserved_prefix)

    def check_name(self, name: str, subject: str) -> str:
        """Checks a state key or timer name that the class is about to change."""
        if not isinstance(name, str):
            raise TypeError(f"{subject} must be a string, got {type(name).__name__}")
        if self.is_reserved(name):
            raise ValueError(
                f"{subject} cannot start with {self.reserved_prefix}, which is reserved: {name!r}"
            )
        return name

    def current(self, operation: str) -> Request:
        if self.request is None:
            raise RuntimeError(f"{operation} was used after its call ended: do not keep `self` between calls")
        return self.request

    def check_read(self, operation: str) -> None:
        self.current(operation)
        if self.blocked:
            if self.on_blocked:
                self.on_blocked(f"{operation} {self.blocked}")
            raise RuntimeError(f"{operation} {self.blocked}")

    def check_write(self, operation: str) -> None:
        self.check_read(operation)
        if self.read_only:
            raise RuntimeError(
                f"{operation} is not allowed in {self.read_only}, which is read-only: use a @call"
            )
        self.has_written = True
        if Call.current is not None and Call.current.on_write is not None:
            Call.current.on_write()

    def _check_sql(self, writes: bool) -> None:
        # The host rejects a query's writes, but it cannot tell `authorize` from the call that follows.
        if writes and self.read_only in (None, "authorize"):
            self.check_write("an SQL write")
        else:
            self.check_read("SQL")


def context_of(instance: Any) -> Context:
    context: Context | None = vars(instance).get(CONTEXT)
    if context is None:
        name = type(instance).__name__
        raise RuntimeError(f"only the runtime can create a {name}: in a test, use world.object({name}, KEY)")
    return context
