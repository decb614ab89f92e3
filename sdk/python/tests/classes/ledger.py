"""A class with SQL, for the tests on a node."""

from datetime import date
from enum import IntEnum

from shardloom_guest import Conflict, Durable, call, query, sql

shared_cursor = sql.connect().cursor()


class Level(IntEnum):
    HIGH = 3


class Ledger(Durable, limits={"deadline_ms": 60_000}):
    def __init__(self) -> None:
        # The build must embed this directory although top-level code does not read it.
        self.db = sql.connect("migrations", row_factory=sql.Row)

    @call
    def add(self, value: str) -> int | None:
        with self.db:
            rowid = self.db.execute("INSERT INTO entries(value) VALUES (:value)", {"value": value}).lastrowid
        if value == "fail":
            raise Conflict("as asked")
        return rowid

    @query
    def entries(self) -> list[dict[str, int | str]]:
        return self.db.execute("SELECT * FROM entries").fetchall()

    @call
    def round_trip(self) -> list[str]:
        values = [
            None,
            -(1 << 63),
            (1 << 63) - 1,
            0.1,
            "\0ü",
            b"",
            bytearray(b"\xff"),
            Level.HIGH,
            date(2030, 1, 2),
        ]
        results = []
        for value in [*values, 1 << 63, "\ud800"]:
            try:
                results.append(repr(self.db.execute("SELECT ?", [value]).fetchone()[0]))
            except (OverflowError, UnicodeError) as error:
                results.append(type(error).__name__)
        try:
            self.db.execute("INSERT INTO entries VALUES (1, 1), (1, 1)")
        except sql.IntegrityError as error:
            results.append(error.sqlite_errorname)
        return results

    @call
    def reuse_cursor(self) -> str:
        """Returns whatever the last call on this instance left in the cursor."""
        try:
            return str(shared_cursor.fetchall())
        except sql.ProgrammingError:
            return "expired"
        finally:
            shared_cursor.execute("SELECT ?", [self.key])

    @call
    def churn(self, megabytes: int) -> int:
        text, blob = "x" * 50_000, b"x" * 50_000
        rows = (self.db.execute("SELECT ?, ?", [text, blob]).fetchone() for _ in range(megabytes * 20))
        return sum(len(row[0]) + len(row[1]) for row in rows)
