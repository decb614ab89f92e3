"""SQL on the test host: transactions, calls, migrations, and each kind of handler."""

import asyncio
import math
import sqlite3
import subprocess
import sys
import tempfile
import unittest
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

# isort: off
from shardloom_testing import Refused, world

import shardloom_http as http
import shardloom_http.sql
import shardloom_start
from shardloom_componentize import HERE, world_of
from shardloom_guest import Conflict, Durable, at_start, call, query, serve, sql
from shardloom_guest.workflow import Step, StepError, Workflow
from shardloom_sql.migrations import embed
# isort: on

SCHEMA = [
    "CREATE TABLE notes(text UNIQUE)",
    "CREATE TABLE links(note REFERENCES notes(text) DEFERRABLE INITIALLY DEFERRED)",
]

db = sql.connect(SCHEMA)


def add(text, connection=db):
    connection.execute("INSERT INTO notes VALUES (?)", [text])


def notes():
    return [text for (text,) in db.execute("SELECT text FROM notes ORDER BY rowid")]


def stored(key):
    with world.sql(key):
        return notes()


@dataclass
class Note:
    text: str


class Notes(Durable, resident=True):
    db = sql.connect(SCHEMA, row_factory=sql.Row)

    @call
    def add(self, text: str) -> None:
        add(text, self.db)
        if text == "fail":
            raise Conflict("as asked")

    @query
    def all(self) -> list[Note]:
        return self.db.execute("SELECT text FROM notes").fetchall()

    @query
    def write(self) -> str:
        try:
            add("from a query")
        except sql.OperationalError as error:
            return error.sqlite_errorname
        return "written"

    @call
    def keep_cursor(self) -> None:
        self.cursor = self.db.execute("SELECT text FROM notes")

    @call
    def read_cursor(self) -> list[Note]:
        return self.cursor.fetchall()

    @call
    def compare(self, other: str) -> list[Note]:
        with self.db:
            add("mine")
            cursor = self.db.execute("SELECT text FROM notes")
            theirs = self.query(Notes, other).all()
            return [*cursor, *theirs]


class SqlTest(unittest.TestCase):
    def setUp(self):
        world.reset()
        # Restores the default migrations, which other tests change.
        sql.connect(SCHEMA)
        self.ada, self.bob = world.object(Notes, "ada"), world.object(Notes, "bob")


class Transactions(SqlTest):
    def run(self, result=None):
        """Runs each test inside one call."""
        test = getattr(self, self._testMethodName)

        def in_call():
            with world.sql("ada"):
                test()

        setattr(self, self._testMethodName, in_call)
        return super().run(result)

    def test_blocks_nest(self):
        with db:
            add("outer")
            with self.assertRaises(sql.IntegrityError), db:
                add("inner")
                add("outer")
            with db:
                db.executescript("INSERT INTO notes VALUES ('script')")
        with self.assertRaises(KeyError), db:
            with db:
                add("released")
            db.executescript("DROP TABLE links")
            raise KeyError
        self.assertEqual((notes(), db.in_transaction), (["outer", "script"], False))
        db.execute("SELECT * FROM links")

    def test_commit_rollback_and_begin_inside_a_block(self):
        with suppress(KeyError), db:
            db.execute("BEGIN IMMEDIATE")
            add("committed")
            db.commit()
            add("rolled back")
            db.rollback()
            add("undone")
            raise KeyError
        with db:
            db.execute("BEGIN")
            add("kept")
        self.assertEqual((notes(), db.in_transaction), (["committed", "kept"], False))

    def test_deferred_constraint_fails_the_block(self):
        for connection in [db, sql.connect(autocommit=False)]:
            with self.assertRaisesRegex(sql.IntegrityError, "FOREIGN KEY"), connection:
                add("undone", connection)
                connection.execute("INSERT INTO links VALUES ('missing')")
            self.assertEqual((notes(), db.in_transaction), ([], False))

    def test_block_that_sqlite_rolled_back_cannot_continue(self):
        for rest in [lambda: add("later"), db.commit, lambda: None]:
            with self.assertRaisesRegex(sql.OperationalError, "earlier error.*UNIQUE"), db:
                add("lost")
                with suppress(sql.IntegrityError), db:
                    db.execute("INSERT OR ROLLBACK INTO notes VALUES ('lost')")
                rest()
            self.assertEqual(notes(), [])

    def test_rollback_never_pretends(self):
        db.rollback()
        add("one")
        with self.assertRaisesRegex(sql.ProgrammingError, "cannot undo.*autocommit=False"):
            db.rollback()
        db.commit()
        db.rollback()
        explicit = sql.connect(autocommit=True)
        add("two", explicit)
        explicit.rollback()
        self.assertEqual(notes(), ["one", "two"])

    def test_without_autocommit_the_first_write_begins(self):
        manual = sql.connect(autocommit=False)
        manual.execute("WITH x AS (SELECT 1) SELECT * FROM notes")
        manual.execute("PRAGMA foreign_keys = ON")
        self.assertFalse(manual.in_transaction)
        for write in ["WITH x(a) AS (VALUES (1)) INSERT INTO notes SELECT a FROM x", "DROP TABLE notes"]:
            manual.execute(write)
            manual.rollback()
            self.assertEqual(notes(), [])
        add("committed", manual)
        manual.commit()
        add("before the block", manual)
        with manual:
            with suppress(KeyError), manual:
                add("undone", manual)
                raise KeyError
        add("closed", manual)
        manual.close()
        self.assertEqual(notes(), ["committed", "before the block"])

    def test_connection_ends_only_its_own_transaction(self):
        writer, reader = sql.connect(autocommit=False), sql.connect(autocommit=False)
        add("one", writer)
        reader.execute("SELECT * FROM notes")
        reader.rollback()
        reader.commit()
        reader.close()
        self.assertEqual((notes(), db.in_transaction), (["one"], True))
        writer.rollback()
        self.assertEqual(notes(), [])

    def test_tasks_cannot_write_in_each_others_blocks(self):
        async def in_block():
            with db:
                await asyncio.gather(later("child"))

        async def later(text):
            add(text)

        async def main():
            return await asyncio.gather(in_block(), later("sibling"), return_exceptions=True)

        self.assertRegex(str(asyncio.run(main())[1]), "another task")
        self.assertEqual(notes(), ["child"])

    def test_unfinished_block_of_a_child_task_is_undone(self):
        async def child():
            with db:
                add("half")
                await asyncio.Event().wait()

        async def main():
            with db:
                add("parent")
                task = asyncio.create_task(child())
                await asyncio.sleep(0)
            task.cancel()

        asyncio.run(main())
        self.assertEqual(notes(), ["parent"])


class Api(SqlTest):
    def test_errors_name_the_cause(self):
        with world.sql(self.ada):
            add("one")
            with self.assertRaises(sqlite3.IntegrityError) as caught:
                add("one")
            error = caught.exception
            self.assertEqual(
                (error.sqlite_errorname, error.sqlite_errorcode), ("SQLITE_CONSTRAINT_UNIQUE", 2067)
            )
            with self.assertRaisesRegex(OverflowError, "parameter :id does not fit .* 64-bit"):
                db.execute("SELECT :id", {"id": 1 << 63})

    def test_limit_error_is_catchable(self):
        with world.sql(self.ada):
            add("small")
            with self.assertRaisesRegex(sql.DataError, "value_bytes"):
                db.execute("INSERT INTO notes VALUES (zeroblob(100000000))")
        self.assertEqual(stored("ada"), ["small"])

    def test_block_that_exceeds_a_limit_changes_nothing(self):
        class Small(Notes, limits={"batch_bytes": 100_000, "value_bytes": 50_000}): ...

        with world.sql(world.object(Small, "ada")):
            add("before")
            with self.assertRaisesRegex(sql.OperationalError, "batch_bytes"), db:
                db.executemany("INSERT INTO notes VALUES (randomblob(?))", [[10_000]] * 20)
            add("after")
        self.assertEqual(stored("ada"), ["before", "after"])

    def test_description_has_declared_types(self):
        with world.sql(self.ada):
            db.execute("CREATE TABLE u(a varchar(9), b BIGINT, c blob, d DATETIME, e DECIMAL)")
            codes = [column[1] for column in db.execute("SELECT *, rowid, 1 FROM u").description]
        types = [sql.STRING, sql.NUMBER, sql.BINARY, sql.DATETIME, sql.NUMBER, sql.ROWID, None]
        self.assertEqual(codes, types)
        self.assertNotEqual(codes[0], sql.NUMBER)

    def test_python_function_fails_only_when_used(self):
        connection = sql.connect()
        connection.create_function("lower", 1, str.casefold)
        connection.create_function("floor", 1, math.floor)
        with world.sql(self.ada):
            self.assertEqual(connection.execute("SELECT floor(1.5), 'lower(x)'").fetchone(), (1, "lower(x)"))
            with self.assertRaisesRegex(sql.NotSupportedError, r"lower\(\) is a Python function"):
                connection.execute("SELECT LOWER ('ß')")


class Calls(SqlTest):
    def test_rows_belong_to_one_object_and_commit_with_the_call(self):
        self.ada.add("tea")
        with self.assertRaises(Refused):
            self.ada.add("fail")
        self.assertEqual((self.ada.all(), self.bob.all()), ([Note("tea")], []))

    def test_query_cannot_write(self):
        self.assertEqual(self.ada.write(), "SQLITE_READONLY")

    def test_cursor_does_not_reach_another_call(self):
        self.ada.add("secret")
        cursor = db.cursor()
        with world.sql(self.ada):
            add("more")
            cursor.execute("SELECT text FROM notes")
        with world.sql(self.bob):
            for member in [
                "fetchone()",
                "fetchmany()",
                "fetchall()",
                "__next__()",
                "lastrowid",
                "description",
            ]:
                with self.subTest(member), self.assertRaisesRegex(sql.ProgrammingError, "earlier call"):
                    eval(f"cursor.{member}")
            cursor.executemany("DELETE FROM notes WHERE text = ?", [])
            self.assertEqual((cursor.lastrowid, cursor.fetchall()), (None, []))

    def test_cursor_in_a_resident_field_expires(self):
        self.ada.keep_cursor()
        with self.assertRaisesRegex(sql.ProgrammingError, "earlier call"):
            self.ada.read_cursor()

    def test_nested_query_has_its_own_session(self):
        self.bob.add("theirs")
        self.assertEqual(self.ada.compare("bob"), [Note("mine"), Note("theirs")])

    def test_open_transaction_fails_the_call_and_does_not_reach_the_next(self):
        manual = sql.connect(autocommit=False)
        with self.assertRaisesRegex(AssertionError, "transaction"):
            world.call(serve(lambda _: add("uncommitted", manual)), "ada")
        with world.sql(self.bob):
            self.assertFalse(manual.in_transaction)
            manual.commit()
        self.assertEqual((stored("ada"), stored("bob")), ([], []))

    def test_statement_needs_a_call(self):
        with self.assertRaisesRegex(sql.ProgrammingError, "only during a call"):
            notes()
        at_start(notes)
        self.addCleanup(shardloom_start.starts.remove, notes)
        with self.assertRaisesRegex(sql.ProgrammingError, "only during a call"):
            self.ada.all()

    def test_authorize_can_only_read(self):
        class Guarded(Notes):
            def authorize(self, method):
                if self.key == "writer":
                    add("from authorize")
                return "locked" not in notes()

        world.object(Guarded, "ada").add("locked")
        with self.assertRaisesRegex(Refused, "not authorized"):
            world.object(Guarded, "ada").add("more")
        with self.assertRaisesRegex(RuntimeError, "SQL write is not allowed in authorize"):
            world.object(Guarded, "writer").add("more")

    def test_http_component(self):
        def answer(request):
            add(request.text(), shardloom_http.sql.connect(SCHEMA))
            return http.Response(",".join(notes()), int(request.query("status") or 200))

        def stream(request):
            yield "first"
            yield str(notes())

        site = http.serve(answer)
        world.request(site, "POST", "/ada?status=500", "undone")
        self.assertEqual(world.request(site, "POST", "/ada", "tea").text, "tea")
        self.assertEqual(world.request(http.serve(stream), "GET", "/ada").text, "first['tea']")
        with self.assertRaisesRegex(sql.Error, "response"):
            world.request(http.serve(stream), "GET", "/ada", stream=True)

    def test_shard_scope_is_an_error(self):
        world.reset()
        with self.assertRaisesRegex(sql.Error, "scope"):
            world.call(serve(lambda _: add("tea")), "ada")


class Workflows(SqlTest):
    def finish(self, script):
        class Scripted(Workflow):
            async def run(self, step: Step):
                return await script(step)

        run = world.object(Scripted, "run")
        run.start()
        world.advance(60)
        return run.status()

    def test_failed_attempt_writes_nothing(self):
        async def script(step):
            def body():
                add(f"attempt {step.attempt}")
                db.execute("BEGIN")
                if step.attempt == 1:
                    raise OSError
                if step.attempt == 3:
                    db.commit()

            await step.do("write", body)
            return await step.do("read", notes)

        self.assertEqual(self.finish(script)["result"], ["attempt 3"])

    def test_step_that_times_out_inside_a_block(self):
        async def script(step):
            async def body():
                with db:
                    add("undone")
                    await asyncio.Event().wait()

            with suppress(StepError):
                await step.do("wait", body, timeout="1ms", retries=0)
            return await step.do("read", notes)

        self.assertEqual(self.finish(script)["result"], [])

    def test_sql_outside_a_step_stalls_the_run(self):
        async def script(step):
            notes()

        self.assertRegex(self.finish(script)["stall"]["message"], "SQL is not allowed in `run` outside")

    def test_cursor_does_not_leave_its_step(self):
        async def script(step):
            cursor = db.cursor()
            await step.do("read", lambda: cursor.execute("SELECT 1").rowcount)
            cursor.fetchall()

        self.assertRegex(self.finish(script)["stall"]["message"], "outside a step")


class Migrations(SqlTest):
    def directory(self, files):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        for name, content in files.items():
            Path(directory.name, name).parent.mkdir(exist_ok=True)
            Path(directory.name, name).write_bytes(content)
        return Path(directory.name)

    def applied(self, connection, key="ada"):
        with world.sql(key):
            return [name for (name,) in connection.execute("SELECT name FROM _shardloom_migrations")]

    def test_directory_is_in_numeric_order(self):
        files = {
            "10_c.SQL": b"ALTER TABLE a ADD c",
            "2_b.up.sql": b"ALTER TABLE a ADD b;\r\n",
            "2_b.down.sql": b"nonsense",
            "1_a.sql": "\ufeffCREATE TABLE a(ü)".encode(),
            "._1_a.sql": b"\xff",
            "README.md": b"nonsense",
        }
        self.assertEqual(
            self.applied(sql.connect(self.directory(files))), ["1_a.sql", "2_b.up.sql", "10_c.SQL"]
        )

    def test_utf16_file_matches_its_utf8_original(self):
        for encoding in ["utf-8", "utf-16-le", "utf-16-be"]:
            directory = self.directory({"1.sql": "\ufeffCREATE TABLE a(ü)".encode(encoding)})
            self.assertEqual(self.applied(sql.connect(directory)), ["1.sql"])

    def test_relative_directory_starts_at_the_calling_module(self):
        project = self.directory({"migrations/1.sql": b"CREATE TABLE a(a)", "other/1.sql": b""})
        names = {"__file__": str(project / "handler.py"), "sql": sql}
        with world.sql("any"):
            connection = eval("sql.connect('migrations')", names)
            with self.assertRaisesRegex(ValueError, "other is not in the component"):
                eval("sql.connect('other')", names)
        self.assertEqual(self.applied(connection), ["1.sql"])

    def test_build_embeds_directories_named_migrations(self):
        project = self.directory({"schema/1.sql": b"CREATE TABLE a(a)", "app/models.py": b""})
        (project / "app/migrations").symlink_to(project / "schema")
        embed(str(project))
        (project / "schema/1.sql").unlink()
        self.assertEqual(self.applied(sql.connect(project / "app/migrations")), ["1.sql"])

    def test_lists_dicts_and_the_default(self):
        for key, source in enumerate([[("a", "SELECT 1")], {"a": "SELECT 1"}]):
            without = sql.connect()
            sql.connect(source)
            self.assertEqual(self.applied(without, str(key)), ["a"])

    def test_upgrade_rollback_and_edit(self):
        self.ada.add("tea")
        newer = sql.connect([*SCHEMA, "ALTER TABLE notes ADD size DEFAULT 3"])
        self.assertEqual(self.applied(newer), ["1", "2", "3"])
        self.assertEqual(self.ada.all(), [Note("tea")])
        with self.assertRaisesRegex(sql.Error, "edited.sql"):
            self.applied(sql.connect([*SCHEMA, ("edited.sql", "ALTER TABLE notes ADD other")]))

    def test_mistakes(self):
        for source, message in [
            ("app.db", "app.db is not a directory.*always opens the object's database"),
            (self.directory({"a.txt": b""}), "contains no .sql files"),
            (self.directory({"a.sql": "ü".encode("cp1252")}), "a.sql is not UTF-8"),
            (["0001_init.sql"], "pass its directory"),
            ([1], "migration 1 must be a script"),
            ({"SELECT 1"}, "got set"),
        ]:
            with self.subTest(message), self.assertRaisesRegex((TypeError, ValueError), message):
                sql.connect(source)


class Build(unittest.TestCase):
    def test_only_a_handler_that_imports_sql_gets_the_interface(self):
        with tempfile.TemporaryDirectory() as project:
            handler = Path(project, "handler.py")
            Path(project, "models.py").write_text("import shardloom_sql")
            for source, expected in [
                ("from shardloom_guest import Durable\nimport sqlite3", "shard-handler-class"),
                ("from shardloom_guest import Durable, sql", "shard-handler-sql"),
                (
                    "from shardloom_guest import fetch\nimport models\nHandler = 1",
                    "shard-handler-sql-sending",
                ),
                ("from shardloom_http.sql import connect\nIncomingHandler = 1", "http-proxy-sql"),
                ("from shardloom_http import fetch, sql\nIncomingHandler = 1", "http-proxy-sql-sending"),
            ]:
                handler.write_text(source)
                self.assertEqual(world_of(handler), expected)

    def test_client_can_import_a_class_with_sql(self):
        program = "import sys; sys.path.append('../templates/python-sql'); import handler"
        subprocess.run([sys.executable, "-B", "-c", program], cwd=HERE, check=True)
