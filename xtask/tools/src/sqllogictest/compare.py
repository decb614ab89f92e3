"""Runs sqllogictest files on native SQLite and on a node's `sql` guest, and compares the results.

Values must have the same type and be exactly equal, which is stricter than the results in the files. A
statement that fails must fail on both sides, with the same message.
"""

import argparse
import http.client
import itertools
import json
import math
import sqlite3
import sys
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

# Few enough that a call stays within the default limits.
RECORDS_PER_CALL = 25
# One early difference can affect all later records of a file.
PRINTED_DIFFERENCES_MAX = 5


@dataclass
class Record:
    line: int
    sql: str
    is_query: bool
    is_ordered: bool


def parse(path: Path) -> Iterator[Record]:
    """Yields the records that apply to SQLite."""
    numbered = enumerate(path.read_text(encoding="utf-8").splitlines(), 1)
    lines = (line for line in numbered if not line[1].startswith("#"))
    for is_record, group in itertools.groupby(lines, lambda line: bool(line[1].strip())):
        block = list(group)
        applies = is_record
        while applies and block:
            number, header = block.pop(0)
            kind, *arguments = header.split()
            if kind in ("skipif", "onlyif"):
                applies = (arguments[0] == "sqlite") == (kind == "onlyif")
            elif kind in ("statement", "query"):
                body = itertools.takewhile(lambda text: text.strip() != "----", (text for _, text in block))
                is_ordered = not {"rowsort", "valuesort"} & set(arguments)
                yield Record(number, "\n".join(body), kind == "query", is_ordered)
                break
            elif kind == "halt":
                return
            elif kind != "hash-threshold":
                sys.exit(f"{path}:{number}: unknown record type {kind!r}")


def to_json(value: object) -> object:
    """Encodes a native value as the guest does."""
    if isinstance(value, bytes):
        return {"blob": value.hex()}
    if isinstance(value, float) and math.isinf(value):
        return {"real": str(value)}
    return value


def split(sql: str) -> Iterator[str]:
    """Yields the statements of a script, because `sqlite3` runs only one at a time."""
    statement = ""
    for piece in sql.rstrip("; \n").split(";"):
        statement += f"{piece};"
        if sqlite3.complete_statement(statement):
            yield statement
            statement = ""
    if statement:
        yield statement


def run_native(database: sqlite3.Connection, sql: str) -> dict[str, Any]:
    try:
        results = [database.execute(statement).fetchall() for statement in split(sql)]
        return {"rows": [[to_json(value) for value in row] for row in results[-1]]}
    except sqlite3.Error as error:
        return {"message": str(error)}


def normalize(record: Record, result: dict[str, Any]) -> list[str] | str:
    """Returns the error message, or the rows as text in which 1 and 1.0 differ."""
    if "message" in result:
        return str(result["message"])
    rows = [json.dumps(row) for row in result["rows"]]
    return rows if record.is_ordered else sorted(rows)


def native_batches(path: Path) -> Iterator[list[tuple[Record, dict[str, Any]]]]:
    """Runs a file natively, and yields the records of each call with their results.

    Transactions and temporary tables end with a call, so no batch ends while one exists.
    """
    database = sqlite3.connect(":memory:", isolation_level=None)
    database.execute("PRAGMA foreign_keys = ON")
    batch = []
    for record in parse(path):
        batch.append((record, run_native(database, record.sql)))
        if len(batch) >= RECORDS_PER_CALL and not database.in_transaction:
            if database.execute("SELECT 1 FROM sqlite_temp_master").fetchone() is None:
                yield batch
                batch = []
    if database.in_transaction:
        batch.append((Record(0, "ROLLBACK", False, True), run_native(database, "ROLLBACK")))
    database.close()
    yield batch


def call(node: http.client.HTTPConnection, key: str, steps: list[dict[str, Any]]) -> list[Any]:
    node.request("POST", f"/v1/call/sql/{key}?method=run", json.dumps(steps).encode())
    response = node.getresponse()
    body = response.read().decode()
    if response.status != 200:
        sys.exit(f"a call failed with status {response.status}: {body}\nIts first step was {steps[0]}")
    return list(json.loads(body))


def compare(address: str, key: str, path: Path) -> Counter[str]:
    counts: Counter[str] = Counter()
    node = http.client.HTTPConnection(address)
    for number, batch in enumerate(native_batches(path)):
        # Discarding closes the connection, so every other call reads the stored pages.
        prefix: list[dict[str, Any]] = [{"do": "discard"}] if number % 2 else []
        results = call(node, key, prefix + [{"sql": record.sql, "try": True} for record, _ in batch])
        for (record, native), result in zip(batch, results[len(prefix) :], strict=True):
            expected, actual = normalize(record, native), normalize(record, result)
            counts["queries" if record.is_query else "statements"] += 1
            counts["rows"] += len(native.get("rows", []))
            counts["native errors"] += "message" in native
            if actual != expected:
                counts["differences"] += 1
                if counts["differences"] <= PRINTED_DIFFERENCES_MAX:
                    print(f"{path}:{record.line}: {record.sql}")
                    print(f"  native: {str(expected):.500}\n  node:   {str(actual):.500}")
    integrity, _ = call(node, key, [{"sql": "PRAGMA integrity_check"}, {"do": "erase"}])
    if integrity["rows"] != [["ok"]]:
        sys.exit(f"{path}: the database is corrupt: {integrity['rows']}")
    node.close()
    return counts


def summary(counts: Counter[str]) -> str:
    names = ("statements", "queries", "rows", "native errors", "differences")
    return ", ".join(f"{counts[name]} {name}" for name in names)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("address")
    parser.add_argument("paths", nargs="+", type=Path)
    parser.add_argument("--sample", type=int)
    arguments = parser.parse_args()
    files: list[Path] = []
    for path in arguments.paths:
        found = [path] if path.is_file() else sorted(path.rglob("*.test"))
        files += found or sys.exit(f"{path} is not a test file or a directory with *.test files")
    count = min(arguments.sample or len(files), len(files))
    total: Counter[str] = Counter()
    for number in range(count):
        path = files[number * len(files) // count]
        counts = compare(arguments.address, f"file-{number}", path)
        print(f"{path}: {summary(counts)}", flush=True)
        total += counts
    print(f"{count} files against native SQLite {sqlite3.sqlite_version}: {summary(total)}")
    sys.exit(1 if total["differences"] else 0)


if __name__ == "__main__":
    main()
