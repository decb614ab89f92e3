"""The SQL methods of both conformance guests, which ../../CONFORMANCE.md specifies."""

from collections.abc import Callable

import shardloom_sql as sql

db = sql.connect(
    {
        "0001_items.sql": (
            "CREATE TABLE items(id INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE);"
            " CREATE TABLE copies(value);"
        ),
        "0002_size.sql": "ALTER TABLE items ADD COLUMN size INTEGER;",
    }
)


def first_value(statement: str) -> str:
    row = db.execute(statement).fetchone()
    return "" if row is None else str(row[0])


def copy(query: str) -> str:
    row = db.execute(query).fetchone()
    db.executemany("INSERT INTO copies(value) VALUES (?)", [(value,) for value in row])
    return ""


def insert(name: str) -> str:
    values = {"size": 9007199254740993, "name": name}
    cursor = db.execute("INSERT INTO items(name, size) VALUES (:name, :size)", values)
    return f"{cursor.rowcount} {cursor.lastrowid}"


def run(method: Callable[[str], str], body: str, failure: Callable[[str], Exception]) -> str:
    """Runs a method, and converts an SQL error with `failure`."""
    try:
        return method(body)
    except sql.Error as error:
        raise failure(f"{vars(error)['sqlite_errorname']}: {error}") from None
