"""What goes into a component beside its handler, and what cannot."""

import subprocess
import tempfile
import unittest
from importlib import import_module
from pathlib import Path

import shared_node
from shardloom_componentize import CLASS_WORLD, COMMON, HERE, SQL_WORLDS, compiler_command, explained, world_of
from shardloom_late import defines_coroutines
from shardloom_preload import ENCODINGS, MODULES


class Building(unittest.TestCase):
    def test_what_is_imported_before_is_there(self) -> None:
        for name in [*MODULES, *(f"encodings.{name}" for name in ENCODINGS)]:
            import_module(name)

    def test_the_world_has_what_any_module_needs_that_the_handler_imports(self) -> None:
        with tempfile.TemporaryDirectory() as project:
            Path(project, "site").mkdir()
            for name, source in {
                "handler.py": "from site.app import IncomingHandler",
                "site/app.py": "from . import mail",
                "site/mail.py": "def send():\n    from shardloom_http.fetch import post",
                "unused.py": "from shardloom_http import timers",
            }.items():
                Path(project, name).write_text(source)
            self.assertEqual(world_of(Path(project, "handler.py")), "http-proxy-common-sending")

    def test_a_handler_that_asks_or_tells_followers_is_of_a_world_that_can(self) -> None:
        with tempfile.TemporaryDirectory() as project:
            handler = Path(project, "handler.py")
            for module in ["questions", "feed"]:
                handler.write_text(f"from shardloom_http import {module}\nIncomingHandler = None")
                self.assertEqual(world_of(handler), "http-proxy-placed")

    def test_only_a_handler_that_fetches_imports_wasi_http(self) -> None:
        with tempfile.TemporaryDirectory() as project:
            handler = Path(project, "handler.py")
            for modules, expected in [
                ("state", "shard-handler-timed"),
                ("fetch", "shard-handler-timed-sending"),
                ("aiofetch, feed", "shard-handler-timed-sending"),
            ]:
                handler.write_text(f"import asyncio\nfrom shardloom_guest import {modules}\nHandler = None")
                self.assertEqual(world_of(handler), expected)

    def test_interfaces_have_short_module_names_in_every_world(self) -> None:
        unused = {"error", "random", "__init__"}
        for world in [CLASS_WORLD, COMMON["http-proxy"], "http-proxy-placed", *SQL_WORLDS.values()]:
            with self.subTest(world), tempfile.TemporaryDirectory() as work:
                options = compiler_command(HERE.parent.parent / "wit", f"{world}-sending")
                subprocess.run([*options, "bindings", f"{work}/out"], check=True, capture_output=True)
                nested = {file.stem for file in Path(work).glob("out/wit_world/*/*/*/*.py")}
                self.assertEqual(nested - unused, set())

    def test_failed_build_shows_only_the_frames_of_the_project(self) -> None:
        with tempfile.TemporaryDirectory() as project:
            handler = Path(project, "handler.py")
            for line, ending in [("undefined", "'undefined' is not defined"), ("import absent", "install PACKAGE`")]:
                handler.write_text(f"from shardloom_guest import Durable\n{line}\n")
                with self.assertRaises(SystemExit) as failure:
                    shared_node.build(handler, "broken")
                message = str(failure.exception)
                self.assertRegex(message, r'\ATraceback .*\n  File ".*handler.py", line 2')
                self.assertEqual((message.count("File "), message.endswith(ending)), (1, True), message)

    def test_source_is_decoded_as_python_does(self) -> None:
        source = "IncomingHandler = 'Zürich'"
        with tempfile.TemporaryDirectory() as project:
            handler = Path(project, "handler.py")
            for content in [source.encode("utf-8-sig"), f"# coding: latin-1\n{source}".encode("latin-1")]:
                handler.write_bytes(content)
                self.assertEqual(world_of(handler), "http-proxy-common")
            for encoding in ["latin-1", "utf-16"]:
                handler.write_text(source, encoding)
                with self.assertRaisesRegex(SystemExit, r"(?i)handler\.py.*utf-8"):
                    world_of(handler)

    def test_async_code_is_detected_inside_functions(self) -> None:
        for source, expected in [("def f(): pass", False), ("def f():\n    async def g(): pass", True)]:
            module = {"__name__": f"project_{expected}"}
            exec(source, module)
            self.assertEqual(defines_coroutines({f"project_{expected}"}), expected)

    def test_a_package_with_a_compiled_part_is_named_where_a_build_fails_for_it(self) -> None:
        with tempfile.TemporaryDirectory() as venv:
            package = Path(venv, "lib/python3/site-packages/word_core")
            package.mkdir(parents=True)
            package.joinpath("_word.cpython-312-x86_64-linux-gnu.so").touch()
            self.assertIn("word_core: contains native code", explained("ImportError: word_core._word", venv))
            self.assertEqual(explained("SyntaxError: invalid syntax", venv), "")
        self.assertEqual(explained("ImportError: word_core._word", None), "")


if __name__ == "__main__":
    unittest.main()
