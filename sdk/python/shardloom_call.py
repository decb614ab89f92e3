"""Tracks the running call, for objects that outlive it, such as an SQL connection in a module variable."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol


class SqlSession(Protocol):
    def check_committed(self) -> None:
        """Raises an error if an SQL transaction is open."""


class Call:
    """A context manager that spans one call. Calls nest only in tests, when a handler sends a query."""

    #: None during the build, in `at_start` functions, and between calls.
    current: Call | None = None

    def __init__(self) -> None:
        #: Applies a class's restrictions to a statement. The argument is true if the statement may write.
        self.check_sql: Callable[[bool], None] | None = None
        self.sql_session: SqlSession | None = None
        #: Runs before each write of a class.
        self.on_write: Callable[[], None] | None = None
        #: The names of the coroutines that were discarded without being awaited.
        self.unawaited: list[str] = []
        self._outer: Call | None = None

    def __enter__(self) -> None:
        self._outer, Call.current = Call.current, self

    def __exit__(self, *_: object) -> None:
        Call.current = self._outer
