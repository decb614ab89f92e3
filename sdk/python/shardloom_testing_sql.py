"""The bindings of sql.wit for a handler under test. The test host runs the statements."""

from __future__ import annotations

import struct
from dataclasses import dataclass
from typing import Any

from shardloom_testing_http import RESPONSE_BEGUN, Err
from shardloom_testing_pipe import Declined, pipe, text

SQLITE_MISUSE = 21


@dataclass
class Null:
    pass


@dataclass
class Integer:
    value: int


@dataclass
class Real:
    value: float


@dataclass
class Text:
    value: str


@dataclass
class Blob:
    value: bytes


SqlValue = Null | Integer | Real | Text | Blob


@dataclass
class ResultSet:
    columns: list[str]
    column_types: list[str]
    rows: list[list[SqlValue]]
    changes: int
    last_insert_rowid: int


@dataclass
class SqlError:
    code: int
    name: str
    message: str


@dataclass
class Migration:
    name: str
    script: str


class SqlImport:
    """Keeps the migrations across `world.reset()`, because the SDK sets them only once per process."""

    def __init__(self, world: Any) -> None:
        self._world = world
        self._migrations: list[Migration] = []

    def members(self) -> dict[str, Any]:
        """Returns the content of the generated module."""
        cases = {f"SqlValue_{case.__name__}": case for case in (Null, Integer, Real, Text, Blob)}
        functions = {each.__name__: each for each in (self.set_migrations, self.execute, self.in_transaction)}
        return {"Migration": Migration, **cases, **functions}

    def set_migrations(self, migrations: list[Migration]) -> None:
        self._migrations = migrations

    def execute(self, statement: str, values: list[SqlValue], names: list[str]) -> ResultSet:
        if self._world.buckets.closed:
            raise Err(SqlError(SQLITE_MISUSE, "SQLITE_MISUSE", RESPONSE_BEGUN))
        if self._world._sent_migrations is not self._migrations:
            pipe.ask(
                "sql-migrations", *(part for each in self._migrations for part in (each.name, each.script))
            )
            self._world._sent_migrations = self._migrations
        try:
            return _result_set(pipe.ask("sql", statement, len(names), *names, *map(_encode, values)))
        except Declined as declined:
            if declined.case != "sql-error":
                raise
            code, name, message = map(text, declined.values)
        raise Err(SqlError(int(code), name, message))

    def in_transaction(self) -> bool:
        return pipe.ask("sql-in-transaction") == [b"true"]


def _result_set(response: list[bytes | None]) -> ResultSet:
    changes, last_insert_rowid, width = (int(text(number)) for number in response[:3])
    header = list(map(text, response[3 : 3 + 2 * width]))
    cells = [_decode(cell or b"") for cell in response[3 + 2 * width :]]
    rows = [cells[start : start + width] for start in range(0, len(cells), width or 1)]
    return ResultSet(header[::2], header[1::2], rows, changes, last_insert_rowid)


def _encode(value: SqlValue) -> bytes:
    match value:
        case Null():
            return b"n"
        case Integer(integer):
            return b"i" + struct.pack(">q", integer)
        case Real(real):
            return b"r" + struct.pack(">d", real)
        case Text(string):
            return b"t" + string.encode()
        case Blob(data):
            return b"b" + data


def _decode(cell: bytes) -> SqlValue:
    data = cell[1:]
    match cell[:1]:
        case b"n":
            return Null()
        case b"i":
            return Integer(*struct.unpack(">q", data))
        case b"r":
            return Real(*struct.unpack(">d", data))
        case b"t":
            return Text(data.decode())
        case b"b":
            return Blob(data)
    raise ValueError(f"the test host returned an SQL value of the unknown type {cell[:1]!r}")
