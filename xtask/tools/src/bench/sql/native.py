"""Runs `job.json` on the database in the current directory. Each statement is a durable transaction."""

import itertools
import json
import sqlite3
import time
from pathlib import Path
from typing import Any


def measure(database: sqlite3.Connection, steps: list[dict[str, Any]], seconds: int) -> list[int]:
    """Returns the latency of each statement, in nanoseconds."""
    latencies = []
    end = time.perf_counter_ns() + seconds * 10**9
    for sql, values in itertools.cycle([(step["sql"], step["values"]) for step in steps]):
        started = time.perf_counter_ns()
        if started >= end:
            break
        database.execute(sql, values).fetchall()
        latencies.append(time.perf_counter_ns() - started)
    return latencies


def main() -> None:
    job = json.loads(Path("job.json").read_text())
    database = sqlite3.connect("issues.sqlite", isolation_level=None)
    database.executescript("PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL")
    if "scripts" in job:
        database.executescript(";".join(job["scripts"]))
        print(sqlite3.sqlite_version)
    else:
        print(json.dumps(measure(database, job["steps"], job["seconds"])))
    database.close()


if __name__ == "__main__":
    main()
