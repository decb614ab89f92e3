"""Connections. A connection holds only options, and always accesses the object of the running call."""

from __future__ import annotations

import math
import os
import sqlite3
import sys
from collections.abc import Callable, Iterable
from typing import Any, TypeVar, overload

from . import migrations as migration_sources
from .cursor import Cursor, RowFactory
from .migrations import Migrations, MigrationSource
from .session import Session
from .statement import Kind, called_functions
from .values import Parameters

C = TypeVar("C", bound=Cursor)

#: The value of `autocommit` with which `isolation_level` applies, as in Python 3.12.
LEGACY_TRANSACTION_CONTROL = -1

IRREVERSIBLE = (
    "rollback() cannot undo statements that ran outside a transaction of this connection. Run them in"
    " `with connection:`, connect with autocommit=False, or raise an exception to roll back the whole call"
)

_UNSET: Any = object()

#: The migrations of the last `connect` that had any.
_default_migrations: Migrations = ()


def connect(
    migrations: MigrationSource | None = None,
    *,
    row_factory: RowFactory | None = None,
    detect_types: int = 0,
    isolation_level: str | None = _UNSET,
    autocommit: bool | int = LEGACY_TRANSACTION_CONTROL,
    timeout: float = 5.0,
    check_same_thread: bool = True,
) -> Connection:
    """Returns a connection to the database of the running call's object. It also works in top-level code.

    `migrations` is a directory of `.sql` files, relative to the calling module, or a list of scripts, or a
    dict from names to scripts. Without it, the connection uses the migrations of the program's other
    connections. The remaining options are those of `sqlite3`. `timeout` and `check_same_thread` have no
    effect, because there are no locks and no threads.
    """
    global _default_migrations
    loaded = None
    if migrations is not None:
        caller = sys._getframe(1).f_globals.get("__file__") or ""
        loaded = _default_migrations = migration_sources.load(migrations, os.path.dirname(caller))
    connection = Connection(loaded, detect_types)
    connection.row_factory, connection.autocommit = row_factory, autocommit
    if isolation_level is not _UNSET:
        connection.isolation_level = isolation_level
    return connection


class Connection:
    """Follows `sqlite3.Connection`. Create it with `connect`.

    By default, each statement becomes part of the call's transaction immediately, and needs no `commit`.
    """

    Warning = sqlite3.Warning
    Error = sqlite3.Error
    InterfaceError = sqlite3.InterfaceError
    DatabaseError = sqlite3.DatabaseError
    DataError = sqlite3.DataError
    OperationalError = sqlite3.OperationalError
    IntegrityError = sqlite3.IntegrityError
    InternalError = sqlite3.InternalError
    ProgrammingError = sqlite3.ProgrammingError
    NotSupportedError = sqlite3.NotSupportedError

    def __init__(self, migrations: Migrations | None, detect_types: int) -> None:
        #: The row factory of new cursors, such as `Row`.
        self.row_factory: RowFactory | None = None
        #: A function from UTF-8 bytes to the result for a TEXT value.
        self.text_factory: Callable[[bytes], Any] = str
        self._own_migrations = migrations
        self._detect_types = detect_types
        self._autocommit: bool | int = LEGACY_TRANSACTION_CONTROL
        self._isolation_level: str | None = _UNSET
        self._python_functions: set[str] = set()
        self._is_closed = False

    @property
    def autocommit(self) -> bool | int:
        """If false, the first write starts a transaction, which needs a `commit` or `rollback`."""
        return self._autocommit

    @autocommit.setter
    def autocommit(self, value: bool | int) -> None:
        if not isinstance(value, bool) and value != LEGACY_TRANSACTION_CONTROL:
            raise ValueError("autocommit must be True, False, or sqlite3.LEGACY_TRANSACTION_CONTROL")
        if value is True:
            self.commit()
        self._autocommit = value

    @property
    def isolation_level(self) -> str | None:
        """If not None, the first INSERT, UPDATE or DELETE starts a transaction. All levels are the same."""
        return None if self._isolation_level is _UNSET else self._isolation_level

    @isolation_level.setter
    def isolation_level(self, value: str | None) -> None:
        if value is None:
            self.commit()
        elif not isinstance(value, str):
            raise TypeError(f"isolation_level must be a str or None, got {type(value).__name__}")
        elif value.upper() not in ("", "DEFERRED", "IMMEDIATE", "EXCLUSIVE"):
            raise ValueError("isolation_level must be '', 'DEFERRED', 'IMMEDIATE', 'EXCLUSIVE' or None")
        self._isolation_level = value and value.upper()

    @property
    def in_transaction(self) -> bool:
        """Whether the call has an open SQL transaction."""
        self._check_open()
        session = Session.existing()
        return session is not None and session.owner is not None

    @property
    def total_changes(self) -> int:
        """A running count of changed rows. Compare two readings within one call."""
        return int(Cursor(self).execute("SELECT total_changes()").fetchone()[0])

    @overload
    def cursor(self) -> Cursor: ...
    @overload
    def cursor(self, factory: Callable[[Connection], C]) -> C: ...
    def cursor(self, factory: Callable[[Connection], Cursor] = Cursor) -> Cursor:
        self._check_open()
        cursor = factory(self)
        if not isinstance(cursor, Cursor):
            raise TypeError(f"the factory must return a Cursor, got {type(cursor).__name__}")
        if self.row_factory is not None:
            cursor.row_factory = self.row_factory
        return cursor

    def execute(self, sql: str, parameters: Parameters = (), /) -> Cursor:
        """Calls `Cursor.execute` on a new cursor."""
        return self.cursor().execute(sql, parameters)

    def executemany(self, sql: str, parameters: Iterable[Parameters], /) -> Cursor:
        """Calls `Cursor.executemany` on a new cursor."""
        return self.cursor().executemany(sql, parameters)

    def executescript(self, script: str, /) -> Cursor:
        """Calls `Cursor.executescript` on a new cursor."""
        return self.cursor().executescript(script)

    def commit(self) -> None:
        """Ends this connection's SQL transaction, if any. It is durable once the call commits."""
        self._check_open()
        if session := Session.existing():
            session.commit(self)

    def rollback(self) -> None:
        """Undoes this connection's SQL transaction. Raises ProgrammingError if it wrote outside of one."""
        self._check_open()
        session = Session.existing()
        if session is None:
            return
        if session.owner is self:
            session.rollback(self)
        elif self in session.irreversible_writers and not self._has_chosen_autocommit():
            raise sqlite3.ProgrammingError(IRREVERSIBLE)

    def close(self) -> None:
        """Rolls back this connection's SQL transaction, if any. Closing a connection is optional."""
        session = Session.existing()
        if session is not None and session.owner is self:
            session.rollback(self)
        self._is_closed = True

    def __enter__(self) -> Connection:
        """Starts a savepoint. An exception undoes the block's SQL statements, and nothing else."""
        self._check_open()
        Session.current().enter_block(self)
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        has_failed = error_type is not None
        session = Session.existing() if has_failed else Session.current()
        if session is None:
            return
        session.exit_block(has_failed)
        if not has_failed:
            self._check_open()
        # As in `sqlite3`, the block also ends an implicit transaction that started before it.
        if session.owner is self and self._begins_implicitly("dml") and not session.has_block(self):
            try:
                if not has_failed:
                    session.commit(self)
            finally:
                if session.owner is self:
                    session.rollback(self)

    def create_function(
        self, name: str, narg: int, func: Callable[..., Any] | None, *, deterministic: bool = False
    ) -> None:
        """SQLite cannot call Python here, so a statement that uses the function raises NotSupportedError.

        The registration itself succeeds, because ORMs register functions that most programs never use.
        """
        self._check_open()
        # SQLAlchemy registers `floor` for the builds of SQLite that lack it.
        if func is None or (name, func) == ("floor", math.floor):
            self._python_functions.discard(name.lower())
        else:
            self._python_functions.add(name.lower())

    def _check_functions(self, text: str) -> None:
        if not self._python_functions:
            return
        lower = text.lower()
        for name in self._python_functions:
            if name in lower and name in called_functions(text):
                raise sqlite3.NotSupportedError(
                    f"{name}() is a Python function, which SQLite cannot call here: use a built-in function,"
                    " or compute the value in Python"
                )

    def _check_open(self) -> None:
        if self._is_closed:
            raise sqlite3.ProgrammingError("Cannot operate on a closed database.")

    def _migrations(self) -> Migrations:
        return _default_migrations if self._own_migrations is None else self._own_migrations

    def _begins_implicitly(self, kind: Kind) -> bool:
        if self._autocommit is False:
            return kind in ("dml", "savepoint", "script", "other")
        return kind == "dml" and self._has_legacy_transactions()

    def _has_legacy_transactions(self) -> bool:
        return self._autocommit == LEGACY_TRANSACTION_CONTROL and self.isolation_level is not None

    def _has_chosen_autocommit(self) -> bool:
        return self._autocommit is True or (self._autocommit is not False and self._isolation_level is None)
