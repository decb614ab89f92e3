"""The migrations that the build finds in a handler."""

import tempfile
import unittest
from pathlib import Path
from types import ModuleType
from unittest.mock import patch

# isort: off
import shardloom_testing  # noqa: F401 - provides the bindings
from shardloom_sql import connection, migrations
from shardloom_sql.discovery import UnknownMigrations, find_migrations, opened_lists
# isort: on

HEADER = "from pathlib import Path\nfrom shardloom_guest import sql\nLIST = {'1.sql': 'a'}\n"


def find(source: str) -> migrations.Migrations:
    with tempfile.TemporaryDirectory() as project, patch.object(connection, "_default_migrations", ()):
        for directory in ["migrations", "other"]:
            Path(project, directory).mkdir()
            Path(project, directory, "1.sql").write_text("a")
        module = ModuleType("handler")
        module.__file__ = f"{project}/handler.py"
        Path(module.__file__).write_text(HEADER + source)
        of_other_tests = opened_lists()
        exec(HEADER + source, vars(module))
        migrations.embed(project)
        try:
            return find_migrations([module], opened_lists() - of_other_tests)
        finally:
            vars(module).clear()


class DeclaredMigrations(unittest.TestCase):
    def test_constant_lists_are_found(self) -> None:
        for source in [
            "db = sql.connect(pair for pair in LIST.items())",
            "sql.connect('other')\ncreate = lambda: sql.connect(autocommit=False)",
            "def f(): sql.connect(migrations=LIST)",
            "def f(): sql.connect([('1.sql', 'a')])",
            "def f(): sql.connect(Path(__file__).parent / 'migrations')",
            "def f():\n from shardloom_sql import connect as open_db\n open_db('migrations')",
        ]:
            with self.subTest(source):
                self.assertEqual(find(source), (("1.sql", "a"),))

    def test_other_lists_are_unknown(self) -> None:
        for source in [
            "one, two = sql.connect(LIST), sql.connect(['b'])",
            "db = sql.connect(LIST)\ndef f(): sql.connect(['b'])",
            "def f(self): sql.connect([self.key])",
            "def f(LIST): sql.connect(LIST)",
            "def f(): sql.connect(LIST)\nalias = LIST\ndef g(): alias['2'] = 'b'",
            "A = 'a'\ndef f(): sql.connect([A])\ndef g():\n global A\n A = 'b'",
            "def f(): sql.connect('other')",
            "def f(options): sql.connect(**options)",
            "def f(lists): map(sql.connect, lists)",
        ]:
            with self.subTest(source), self.assertRaises(UnknownMigrations):
                find(source)

    def test_no_migrations(self) -> None:
        self.assertEqual(find("db = sql.connect()"), ())
