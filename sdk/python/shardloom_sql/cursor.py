"""Cursors. The host returns all rows of a statement at once, and a cursor holds them until its call ends."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import islice
from typing import TYPE_CHECKING, Any

from . import statement, values
from .row import Row
from .session import Session
from .values import Parameters

if TYPE_CHECKING:
    from .connection import Connection

RowFactory = Callable[[Any, Any], Any]
#: The name and the declared type of a column. PEP 249 defines five more items, which SQLite lacks.
Column = tuple[str, str | None, None, None, None, None, None]

STALE = (
    "this cursor holds the result of an earlier call, which may belong to another object:"
    " fetch its rows within that call, or execute the statement again"
)


@dataclass
class _Result:
    #: None before the first statement.
    session: Session | None = None
    description: tuple[Column, ...] | None = None
    rowcount: int = -1
    lastrowid: int | None = None
    rows: Iterator[list[Any]] = field(default_factory=lambda: iter(()))
    #: One entry for each column, or none without `detect_types`.
    converters: list[values.Converter | None] = field(default_factory=list)


class Cursor:
    """Runs statements and returns their rows, like `sqlite3.Cursor`."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        #: The default number of rows for `fetchmany`.
        self.arraysize = 1
        #: A function from this cursor and a tuple to a row. Without it, rows are tuples.
        self.row_factory: RowFactory | None = None
        self._is_closed = False
        self._last_result = _Result()

    @property
    def description(self) -> tuple[Column, ...] | None:
        """The columns of the last statement, or None if it cannot return rows."""
        return self._result().description

    @property
    def rowcount(self) -> int:
        """The number of rows that the last INSERT, UPDATE or DELETE changed, or -1 for other statements."""
        return self._result().rowcount

    @property
    def lastrowid(self) -> int | None:
        """The rowid of the call's most recent insert, as of this cursor's last successful `execute`."""
        return self._result().lastrowid

    def execute(self, sql: str, parameters: Parameters = (), /) -> Cursor:
        """Runs one statement. A sequence binds `?` parameters, and a dict binds `:name` parameters."""
        session, result = self._start()
        kind = statement.classify(sql)
        self.connection._check_functions(sql)
        output = session.execute(self.connection, kind, sql, *values.bind(sql, parameters))
        self._describe(result, output)
        result.rowcount = output.changes if kind == "dml" else -1
        result.lastrowid = output.last_insert_rowid
        result.rows = iter(output.rows)
        return self

    def executemany(self, sql: str, parameters: Iterable[Parameters], /) -> Cursor:
        """Runs one statement for each set of parameters, until one fails. It discards any returned rows."""
        session, result = self._start()
        kind = statement.classify(sql)
        if kind == "read":
            raise sqlite3.ProgrammingError("executemany() can only execute DML statements.")
        self.connection._check_functions(sql)
        changes = 0
        for each in parameters:
            changes += session.execute(self.connection, kind, sql, *values.bind(sql, each)).changes
        result.rowcount = changes if kind == "dml" else -1
        return self

    def executescript(self, script: str, /) -> Cursor:
        """Runs several statements without parameters, until one fails."""
        session, _ = self._start()
        statement.check_text(script)
        self.connection._check_functions(script)
        if self.connection._has_legacy_transactions():
            session.commit(self.connection)
        session.execute(self.connection, "script", script, [], [])
        return self

    def fetchone(self) -> Any:
        """Returns the next row, or None."""
        return next(self, None)

    def fetchmany(self, size: int | None = None) -> list[Any]:
        """Returns at most `size` rows. The default is `arraysize`."""
        size = self.arraysize if size is None else size
        if size < 0:
            raise ValueError(f"the size must not be negative, got {size}: use fetchall")
        return self._fetch(size)

    def fetchall(self) -> list[Any]:
        """Returns the remaining rows."""
        return self._fetch(None)

    def __iter__(self) -> Cursor:
        return self

    def __next__(self) -> Any:
        for row in self._fetch(1):
            return row
        raise StopIteration

    def close(self) -> None:
        """Frees the remaining rows. Later statements and fetches raise ProgrammingError."""
        self.connection._check_open()
        self._is_closed = True
        self._last_result.rows = iter(())

    def setinputsizes(self, sizes: object, /) -> None:
        """Does nothing. PEP 249 requires it."""

    def setoutputsize(self, size: object, column: object = None, /) -> None:
        """Does nothing. PEP 249 requires it."""

    def _check_open(self) -> None:
        if self._is_closed:
            raise sqlite3.ProgrammingError("Cannot operate on a closed cursor.")
        self.connection._check_open()

    def _start(self) -> tuple[Session, _Result]:
        """Drops the last result, so that a statement that fails leaves no rows."""
        self._check_open()
        session, previous = Session.current(), self._last_result
        self._last_result = _Result(
            session, lastrowid=previous.lastrowid if previous.session is session else None
        )
        return session, self._last_result

    def _result(self) -> _Result:
        result = self._last_result
        if result.session is not None:
            if result.session is not Session.existing():
                raise sqlite3.ProgrammingError(STALE)
            result.session.check_access(False)
        return result

    def _describe(self, result: _Result, output: Any) -> None:
        detect = self.connection._detect_types
        columns = list(zip(output.columns, output.column_types, strict=True))
        description = tuple(
            (values.column_name(name, detect), declared or None, None, None, None, None, None)
            for name, declared in columns
        )
        result.description = description or None
        if detect:
            result.converters = [values.column_converter(*column, detect) for column in columns]

    def _fetch(self, limit: int | None) -> list[Any]:
        self._check_open()
        result, text_factory = self._result(), self.connection.text_factory
        # The case `null` has no value.
        rows = [tuple([getattr(cell, "value", None) for cell in row]) for row in islice(result.rows, limit)]
        if result.converters or text_factory is not str:
            converters = result.converters or [None] * len(result.description or ())
            rows = [
                tuple(values.convert(*pair, text_factory) for pair in zip(row, converters, strict=True))
                for row in rows
            ]
        factory = Row if self.row_factory is sqlite3.Row else self.row_factory
        return rows if factory is None else [factory(self, row) for row in rows]
