"""Runs statements on the host, and converts its errors to the exceptions of `sqlite3`."""

from __future__ import annotations

import sqlite3
from typing import Any

from componentize_py_types import Err

from .migrations import Migrations

try:
    from wit_world.imports import sql as bindings
except ImportError:
    raise ImportError(
        "the build omitted SQL because the handler's own files never import it:"
        " add `import shardloom_sql` to the handler"
    ) from None

__all__ = ["bindings", "execute", "in_transaction"]

#: Exception classes by SQLite's primary result code. The default is OperationalError.
_ERRORS: dict[int, type[sqlite3.Error]] = {
    2: sqlite3.InternalError,  # SQLITE_INTERNAL
    11: sqlite3.DatabaseError,  # SQLITE_CORRUPT
    12: sqlite3.InternalError,  # SQLITE_NOTFOUND
    18: sqlite3.DataError,  # SQLITE_TOOBIG
    19: sqlite3.IntegrityError,  # SQLITE_CONSTRAINT
    20: sqlite3.IntegrityError,  # SQLITE_MISMATCH
    21: sqlite3.ProgrammingError,  # SQLITE_MISUSE
    23: sqlite3.DatabaseError,  # SQLITE_AUTH
    25: sqlite3.ProgrammingError,  # SQLITE_RANGE
    26: sqlite3.DatabaseError,  # SQLITE_NOTADB
}

#: The migrations that this instance has passed to the host.
_instance_migrations: Migrations | None = None


def execute(migrations: Migrations, text: str, values: list[Any], names: list[str]) -> Any:
    """Returns the `result-set` of sql.wit."""
    global _instance_migrations
    if migrations != _instance_migrations:
        bindings.set_migrations([bindings.Migration(name, script) for name, script in migrations])
        _instance_migrations = migrations
    try:
        return bindings.execute(text, values, names)
    except Err as failure:
        cause = failure.value
    error = _ERRORS.get(cause.code & 0xFF, sqlite3.OperationalError)(cause.message)
    vars(error).update(sqlite_errorcode=cause.code, sqlite_errorname=cause.name)
    raise error


def in_transaction() -> bool:
    return bool(bindings.in_transaction())
