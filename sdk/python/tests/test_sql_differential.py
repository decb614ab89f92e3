"""Runs the same code against the SQL module and the standard `sqlite3` module, and compares the outcomes."""

import ast
import os
import random
import sqlite3
import sys
import unittest
import warnings
from collections import defaultdict
from collections.abc import Sequence
from contextlib import closing
from datetime import date, datetime
from enum import Enum, IntEnum

# isort: off
from shardloom_testing import world

from shardloom_guest import Durable, call, sql
# isort: on

#: Random programs per transaction mode.
RUNS = int(os.environ.get("SHARDLOOM_RUNS", "20"))
STEPS_PER_RUN = 40

SCHEMA = """
CREATE TABLE t(id INTEGER PRIMARY KEY, name TEXT UNIQUE, size CHECK (size IS NOT -1));
CREATE TABLE child(parent REFERENCES t DEFERRABLE INITIALLY DEFERRED);
CREATE TABLE typed(day date, moment timestamp, point Point(2), data BLOB);
INSERT INTO t VALUES (1, 'one', 10), (2, 'two', 2.5), (3, 'drei ü', NULL);
"""


class Level(IntEnum):
    HIGH = 3


class Color(str, Enum):
    RED = "red"


class Point:
    def __conform__(self, protocol):
        return "1;2"


class Adapted:
    pass


#: Each case is Python code whose last line is an expression. `db` is a connection, and `c` is a cursor.
CASES = r"""
c.description, c.rowcount, c.lastrowid, c.fetchone(), c.fetchall(), c.fetchmany(), c.arraysize
c.execute("select * from t") is c, c.connection is db, iter(c) is c
c.execute("select * from t"); c.fetchone(), c.fetchmany(), c.fetchmany(5), c.fetchone(), c.fetchall()
c.arraysize = 2; c.execute("select id from t"); c.fetchmany(), c.fetchmany(size=4), list(c)
next(db.execute("select 1 where 0"))
[column[0] for column in db.execute('select id, name as "a b", 1 + 1, id from t where 0').description]
[len(column) for column in db.execute("select * from t").description]
c.execute("select * from t"); c.execute("delete from t where id > 1"); c.description, c.rowcount, c.fetchall()
c.execute("insert into t(name) values ('x'), ('y')"); c.rowcount, c.lastrowid
c.execute("replace into t values (9, 'one', 1)"); c.rowcount, c.lastrowid
c.execute("insert or ignore into t values (1, 'x', 1)").rowcount
c.execute(" -- note\n /* x */ UpDaTe t set size = 1").rowcount
c.execute("update t set size = 7 where id < 3 returning id"); c.fetchall(), c.rowcount
c.execute("create table u(a)"); c.rowcount, c.description, c.execute("select 1").rowcount
c.execute("with x(a) as (select 1), y as (values (2)) select * from x, y"); c.fetchall(), c.rowcount
c.execute("insert into t(id) values (8)"); c.execute("select 1"); c.lastrowid
c.execute("insert into t(id) values (8)"); fails(c.execute, "insert into t(id) values (8)"), c.lastrowid
c.execute("select * from t"); fails(c.execute, "nonsense"), c.description, c.fetchall()
n = db.total_changes; db.execute("update t set size = 1"); db.total_changes - n
[db.execute(text).fetchall() for text in ["", " ", ";", "-- only a comment", "/* open"]]
[db.execute(text).fetchall() for text in ["select 1;", "select ';' ; -- x; y", 'select 1 as ";" /*;*/']]
db.execute("select 1; select 2")
fails(db.execute, "delete from t; select 2"), db.execute("select count(*) from t").fetchall()
db.execute("create trigger r after insert on t begin select 1; delete from t; end;").rowcount
db.execute("create trigger r after insert on t begin select 1; end; select 1")
db.execute("select 1\0")
db.execute("select '\ud800'")
db.execute(b"select 1")
db.execute("select * from missing")
db.execute("selec 1")
db.execute("insert into t(name) values ('one')")
db.execute("insert into t(size) values (-1)")
db.execute("insert into t(id) values ('text')")
db.execute("insert into child values (99)")
db.execute("select abs(?)", [-2**63])
echo(None), echo(0), echo(True), echo(2**63 - 1), echo(-2**63), echo(2**53 + 1), echo(Level.HIGH)
echo(2**63)
echo(-2**63 - 1)
echo(10**5000)
echo(1.0), echo(-0.0), echo(5e-324), echo(float("inf")), echo(float("nan"))
echo(""), echo("a\0b"), echo("ü😀"), echo(Color.RED), echo("\ufeffx")
echo("\udc00")
echo(b""), echo(b"\0\xff"), echo(bytearray(b"x")), echo(memoryview(b"xyz")[1:]), echo(module.Binary(b"x"))
echo(date(2030, 1, 2)), echo(datetime(2030, 1, 2, 3, 4, 5)), echo(Point()), echo(Adapted())
echo([1])
echo(object())
db.execute("select ?, ?", [1])
db.execute("select ?", [1, 2])
db.execute("select ?")
db.execute("select 1", [1])
db.execute("select ?", "ab")
db.execute("select ?", "a").fetchall(), db.execute("select ?, ?", range(2)).fetchall()
db.execute("select ?", 1)
db.execute("select ?", None)
db.execute("select ?", iter([1]))
db.execute("select ?", {1})
db.execute("select ?2, ?1, ?2", [1, 2]).fetchall()
db.execute("select :a, @b, $c, :a, :größe", {"a": 1, "b": 2, "c": 3, "größe": 4, "x": object()}).fetchall()
db.execute("select :a, @a, :A", {"a": 1, "A": 2}).fetchall()
db.execute("select ':x' as [:y], 1 as a$b, :a -- :z ?", {"a": 1}).fetchall()
db.execute("select :a", defaultdict(int)).fetchall(), db.execute("select 1", {"a": 1}).fetchall()
db.execute("select :a", {"b": 1})
db.execute("select :a", {})
db.execute("select ?", {"a": 1})
c.executemany("insert into t(name) values (?)", ((name,) for name in "abc")); c.rowcount, c.lastrowid
c.executemany("update t set size = :n where id <= :n", [{"n": 1}, {"n": 3}]).rowcount
c.executemany("insert into t(name) values (?)", []).rowcount
fails(db.executemany, "insert into t(name) values (?)", [["a"], ["one"], ["b"]]), rows()
db.executemany("select ?", [[1]])
db.executemany("insert into t(name) values (?)", 1)
db.executemany("insert into t(name) values (?)", [1])
db.executescript("delete from t; insert into t(id) values (5); select 1;").fetchall(), rows()
fails(db.executescript, "delete from t where id = 1; nonsense; delete from t"), rows()
db.executescript("begin; delete from t"); db.in_transaction, db.rollback(), db.in_transaction, rows()
db.executescript(b"select 1")
db.execute("begin"); db.execute("begin")
db.execute("commit")
db.execute("begin"); db.execute("insert into child values (99)"); fails(db.commit), db.in_transaction
db.commit(), db.rollback(), db.in_transaction, db.isolation_level
db.isolation_level = "immediate"; db.isolation_level
db.isolation_level = "serializable"
db.isolation_level = 1
db.isolation_level = ""; db.execute("delete from t"); db.isolation_level = None; db.in_transaction, rows()
c.close(); c.close(); fails(c.execute, "select 1"), fails(c.fetchall), fails(c.executescript, "")
db.close(); db.close(); [fails(each) for each in (db.cursor, db.commit, db.rollback, db.__enter__, c.close)]
c.execute("select 1"); db.close(); fails(c.fetchone), fails(c.execute, "select 1")
c.setinputsizes([1]), c.setoutputsize(1), c.setoutputsize(1, 0)
type(db.cursor(type("Mine", (module.Cursor,), {}))).__name__, fails(db.cursor, lambda _: 1)
db.row_factory = lambda cursor, row: {cursor.description[0][0]: row}; rows(), c.execute("select 1").fetchall()
db.row_factory = sqlite3.Row; dict(db.execute("select 1 as a").fetchone())
r = row("select 1 as Ab, 2 as ü, 3 as ab"); r.keys(), len(r), list(r), r[0], r[-1], r[1:], r["AB"], r["ü"]
r = row("select 1 as a, 2 as ü"); dict(r), 1 in r, "a" in r, list(reversed(r)), isinstance(r, Sequence)
r = row("select 1 as ü"); [fails(r.__getitem__, key) for key in ("x", "Ü", 1, -2)]
r, s = row("select 1 a"), row("select 1 a"); r == s, hash(r) == hash(s), r == (1,), r != row("select 1 b")
tuple(db.execute("select ?, ?", row("select 1, 2")).fetchone())
db.text_factory = bytes; rows()
db.text_factory = lambda data: data.decode().upper(); rows()
typed(1, "insert into typed values ('2030-01-02', '2030-01-02 03:04:05.6', 7, x'00')", "select * from typed")
typed(1, "insert into typed values (null, null, '', null)", "select *, max(point) from typed")
typed(2, 'select 1.5 as "a [point]", 2 as "b[POINT]", 3 as "c [unknown]", 4 as d')
typed(3, "insert into typed(day) values ('x')", 'select day as "d [point]" from typed')
typed(0, 'select 1 as "a [point]"')
""".strip().split("\n")


class Host(Durable):
    @call
    def unused(self) -> None: ...


def outcome(function, *arguments):
    """Returns the result, or the exception's class. The messages differ, and so do SQLite's versions."""
    try:
        return function(*arguments)
    except Exception as error:
        # `sqlite3` counts the parameters itself, so its error for a wrong count has no name.
        name = getattr(error, "sqlite_errorname", None)
        return type(error), None if name == "SQLITE_RANGE" else name


def evaluate(module, connect, case):
    db = connect(isolation_level=None)

    def row(text):
        db.row_factory = module.Row
        return db.execute(text).fetchone()

    def typed(detect_types, *statements):
        cursor = connect(detect_types=detect_types, isolation_level=None).cursor()
        for statement in statements:
            cursor.execute(statement)
        with closing(cursor.connection):
            return cursor.fetchall(), [column[0] for column in cursor.description]

    names = {
        **globals(),
        "Sequence": Sequence,
        "defaultdict": defaultdict,
        "date": date,
        "datetime": datetime,
        "module": module,
        "db": db,
        "c": db.cursor(),
        "fails": outcome,
        "echo": lambda value: db.execute("select ?1, typeof(?1)", [value]).fetchone(),
        "rows": lambda: db.execute("select * from t").fetchall(),
        "row": row,
        "typed": typed,
    }
    *statements, expression = ast.parse(case).body
    try:
        return repr(outcome(run_case, statements, expression, names))
    finally:
        db.close()


def run_case(statements, expression, names):
    exec(compile(ast.Module(statements, []), "case", "exec"), names)
    if isinstance(expression, ast.Expr):
        return eval(compile(ast.Expression(expression.value), "case", "eval"), names)
    return exec(compile(ast.Module([expression], []), "case", "exec"), names)


def connect_standard(**options):
    db = sqlite3.connect(":memory:", **options)
    db.executescript(f"PRAGMA foreign_keys = ON; {SCHEMA}")
    return db


def random_program(generator):
    def value():
        return generator.randrange(1, 8)

    def statement():
        return generator.choice(
            [
                ("execute", "insert into t(id, size) values (?, ?)", [value(), value() - 2]),
                ("execute", "insert or rollback into t(id) values (:id)", {"id": value()}),
                ("execute", "update t set size = ? where id > ?", [value(), value()]),
                ("execute", "delete from t where id = ?", [value()]),
                ("execute", "insert into child values (?)", [value()]),
                ("execute", "delete from child"),
                ("execute", "select * from t where id > ?", [value()]),
                ("execute", generator.choice(["begin", "commit", "rollback"])),
                ("execute", generator.choice(["savepoint s", "release s", "rollback to s"])),
                ("executemany", "insert into t(id) values (?)", [[value()], [value()]]),
                ("commit",),
                ("rollback",),
            ]
        )

    return [statement() for _ in range(STEPS_PER_RUN)]


def trace(db, program):
    def step(method, *arguments):
        cursor = getattr(db, method)(*arguments)
        return cursor and (cursor.fetchall(), cursor.rowcount)

    contents = "select *, (select count(*) from child) from t"
    steps = [(each, outcome(step, *each), db.in_transaction, step("execute", contents)) for each in program]
    db.close()
    return steps


@unittest.skipIf(sys.version_info < (3, 11), "the module follows the sqlite3 of Python 3.11 and later")
class Differential(unittest.TestCase):
    maxDiff = None

    def setUp(self):
        world.reset()
        world.object(Host, "any")
        sql.register_adapter(Adapted, lambda _: 7)
        sql.register_converter("point", lambda data: ("point", data))
        # Python 3.12 deprecates its adapters for dates.
        warnings.simplefilter("ignore", DeprecationWarning)

    def test_cases(self):
        for number, case in enumerate(CASES):
            with self.subTest(case), world.sql(f"case {number}"):
                expected = evaluate(sqlite3, connect_standard, case)
                self.assertNotIn("NameError", expected)
                self.assertEqual(
                    evaluate(sql, lambda **options: sql.connect([SCHEMA], **options), case), expected
                )

    def test_random_transactions(self):
        for level in [None, "DEFERRED"]:
            for seed in range(RUNS):
                program = random_program(random.Random(seed))
                with self.subTest(level=level, seed=seed), world.sql(f"{level} {seed}"):
                    actual = trace(sql.connect([SCHEMA], isolation_level=level), program)
                    self.assertEqual(actual, trace(connect_standard(isolation_level=level), program))
