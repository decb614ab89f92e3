"""The object's SQLite database, as a PEP 249 module that follows the standard `sqlite3` module.

    from shardloom_guest import sql    # or shardloom_http

    db = sql.connect("migrations")

    def count(request):
        return str(db.execute("SELECT count(*) FROM notes").fetchone()[0])

The exceptions, adapters and converters are those of `sqlite3`, so code that is written for it can use them.

In reading order: `connection` and `cursor` are the API. `session` holds the transaction state of one call,
and `host` runs statements. `statement` classifies SQL text, and `values` converts parameters and results.
"""

from sqlite3 import (
    PARSE_COLNAMES,
    PARSE_DECLTYPES,
    Binary,
    DatabaseError,
    DataError,
    Date,
    DateFromTicks,
    Error,
    IntegrityError,
    InterfaceError,
    InternalError,
    NotSupportedError,
    OperationalError,
    ProgrammingError,
    Time,
    TimeFromTicks,
    TimestampFromTicks,
    Warning,
    register_adapter,
    register_converter,
)
from sqlite3.dbapi2 import Timestamp

import shardloom_detached  # noqa: F401

from .connection import Connection, connect
from .cursor import Cursor
from .row import Row
from .type_objects import BINARY, DATETIME, NUMBER, ROWID, STRING

apilevel = "2.0"
#: Named parameters, such as `:id`, also work.
paramstyle = "qmark"
#: A component has no threads.
threadsafety = 0

__all__ = [
    "BINARY",
    "DATETIME",
    "NUMBER",
    "PARSE_COLNAMES",
    "PARSE_DECLTYPES",
    "ROWID",
    "STRING",
    "Binary",
    "Connection",
    "Cursor",
    "DataError",
    "DatabaseError",
    "Date",
    "DateFromTicks",
    "Error",
    "IntegrityError",
    "InterfaceError",
    "InternalError",
    "NotSupportedError",
    "OperationalError",
    "ProgrammingError",
    "Row",
    "Time",
    "TimeFromTicks",
    "Timestamp",
    "TimestampFromTicks",
    "Warning",
    "apilevel",
    "connect",
    "paramstyle",
    "register_adapter",
    "register_converter",
    "threadsafety",
]
