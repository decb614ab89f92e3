"""The top of a file runs in the build: what is said of that, and what a call under test finds of Python."""

from __future__ import annotations

import io
import os
import subprocess
import sys
import tempfile
import time
import unittest
from collections.abc import Callable
from contextlib import redirect_stderr
from importlib import import_module
from pathlib import Path
from unittest.mock import patch

from shardloom_testing import world

# isort: split

import shardloom_start
import shared_node
from shardloom_componentize import HERE, located
from shardloom_guest import at_start, serve

IMPORTS = "import logging, os, random, secrets, time, uuid; from datetime import date, datetime\n"


def within(call: Callable[[], object]) -> str:
    """What a function gives in a call."""
    return world.call(serve(lambda _: str(call())), "key").body.decode()


class Importing(unittest.TestCase):
    def said_of(self, source: str) -> str:
        """What is said when a file is imported whose second line this is."""
        with tempfile.TemporaryDirectory() as project, patch.object(sys, "path", [*sys.path, project]):
            Path(project, "mine.py").write_text(IMPORTS + source)
            with redirect_stderr(io.StringIO()) as said:
                import_module("mine")
            del sys.modules["mine"]
            return said.getvalue().replace(f"{project}/", "")

    def test_value_of_the_build_is_one_error_with_file_and_line(self) -> None:
        for words, sources in {
            "os.environ['A'] is read": ["os.getenv('A')", "'A' in os.environ", "def f(a=os.environ.get('A')): pass"],
            "os.environ is read": ["dict(os.environ)", "os.environ.copy()"],
            "the clock is read": ["time.time()", "time.monotonic()", "time.strftime('%Y')", "date.today()"],
            "a random value is generated": ["secrets.token_hex()", "random.choice('ab')", "random.Random().random()"],
            "`random` is seeded": ["random.seed(1)"],
        }.items():
            for source in sources:
                with self.subTest(source):
                    [warning] = self.said_of(source).splitlines()
                    self.assertIn(f"mine.py:2: error: {words} in top-level code", warning)

    def test_value_of_the_build_fails_it(self) -> None:
        source = (
            "from shardloom_guest import serve\n"
            "try:\n    KEY = os.environ['SECRET_KEY']\nexcept Exception:\n    KEY = secrets.token_hex()\n"
            "Handler = serve(lambda _: KEY)"
        )
        with tempfile.TemporaryDirectory() as project, redirect_stderr(io.StringIO()) as said:
            Path(project, "frozen.py").write_text(IMPORTS + source)
            with self.assertRaisesRegex(SystemExit, "the build failed, because top-level code"):
                shared_node.build(Path(project, "frozen.py"), "frozen")
        self.assertRegex(said.getvalue(), r"frozen.py:4: error: os.environ.*\n.*frozen.py:6: error: a random value")

    def test_a_function_that_the_top_calls_is_named_by_its_own_line(self) -> None:
        self.assertIn("mine.py:3: error", self.said_of("def create():\n    return os.getenv('A')\napp = create()"))

    def test_what_is_the_same_in_each_build_or_runs_later_is_not_warned_of(self) -> None:
        for source in [
            "def later(): return os.getenv('A'), time.time(), uuid.uuid4()",
            "random.Random(1).random(), random.Random(), random.SystemRandom()",
            "datetime(2030, 1, 1).strftime('%Y'), time.gmtime(0), logging.makeLogRecord({})",
            "from shardloom_http import Bucket, expiry; Bucket('a'), expiry.after(1)",
            (
                "from shardloom_testing import world; from shardloom_guest import config, serve\n"
                "world.reset(); world.call(serve(lambda _: config('A')), 'key')"
            ),
        ]:
            with self.subTest(source):
                self.assertEqual(self.said_of(source), "")

    def test_the_node_cannot_be_asked(self) -> None:
        for source in [
            "from shardloom_guest import config; config('A')",
            "from shardloom_guest import state; state.get('a')",
            "from shardloom_http import Bucket; Bucket('').get('a')",
            "from shardloom_http import log; log.info('a')",
        ]:
            with self.subTest(source), self.assertRaisesRegex(RuntimeError, "mine.py:2: the runtime is called in top-level"):
                self.said_of(source)

    def test_on_a_machine_in_tokyo_without_tzdata_the_zones_are_those_of_a_node(self) -> None:
        with tempfile.TemporaryDirectory() as project:
            Path(project, "mine.py").write_text("import time\nimport zoneinfo\nprint(time.localtime(0).tm_hour)")
            env = {**os.environ, "PYTHONPATH": str(HERE), "TZ": "JST-9"}
            command = [sys.executable, "-S", "-c", "import shardloom_testing, mine"]
            done = subprocess.run(command, cwd=project, env=env, capture_output=True, text=True, check=True)
        self.assertIn("mine.py:2: warning: zoneinfo requires the tzdata package", done.stderr)
        self.assertEqual(done.stdout, "0\n")

    def test_the_build_names_files_as_they_are_called_here(self) -> None:
        said = located('/0/a.py:3: 1/0/2\n File "/1/b.py", /2/c.py', [Path(), Path("lib")])
        self.assertEqual(said, 'a.py:3: 1/0/2\n File "lib/b.py", /2/c.py')


class Calling(unittest.TestCase):
    def setUp(self) -> None:
        world.reset()

    def test_the_variables_are_the_settings_and_the_tests_own(self) -> None:
        world.config["A"] = "1"
        with patch.dict(os.environ, B="2"):
            self.assertEqual(within(lambda: [os.getenv(name) for name in ["A", "B", "PATH"]]), "['1', '2', None]")
        self.assertEqual((os.getenv("A"), "PATH" in os.environ), (None, True))

    def test_each_instance_starts_once_and_with_its_settings(self) -> None:
        seen: list[str | None] = []
        self.addCleanup(shardloom_start.starts.clear)
        at_start(lambda: seen.append(os.getenv("A")))
        for value in ["1", "1", "2"]:
            world.config["A"] = value
            within(list)
        world.reset()
        within(list)
        self.assertEqual(seen, ["1", "2", None])

    def test_all_clocks_of_time_show_that_of_the_world(self) -> None:
        world.advance(400 * 86_400)
        shown = within(lambda: {time.ctime(), time.asctime(), time.strftime("%c"), time.asctime(time.gmtime())})
        self.assertEqual(shown, str({time.ctime(world.now())}))


if __name__ == "__main__":
    unittest.main()
