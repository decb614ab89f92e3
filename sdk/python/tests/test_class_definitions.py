"""Annotations, declared settings, and the errors for mistakes in a class."""

import json
import subprocess
import sys
import tempfile
import textwrap
import unittest
from dataclasses import dataclass, field
from datetime import date, datetime, timezone
from decimal import Decimal
from enum import Enum
from pathlib import Path
from types import ModuleType
from typing import Annotated, Any, Generic, Literal, NamedTuple, NewType, Optional, TypedDict, TypeVar
from uuid import UUID

# isort: off
from shardloom_testing import Refused, world

from shardloom_componentize import HERE, world_of
from shardloom_guest import Durable, call, serve
from shardloom_guest.classes.codec import decode, encode
from shardloom_guest.classes.discovery import find_class
from shardloom_guest.classes.dispatch import Dispatcher
from shardloom_guest.classes.schema import Mismatch, converter
# isort: on

T = TypeVar("T")
UserId = NewType("UserId", int)


class Color(Enum):
    RED = "red"


@dataclass
class Tree:
    size: int
    children: list["Tree"] = field(default_factory=list)

    def __post_init__(self):
        if self.size < 0:
            raise ValueError("the size is negative")


@dataclass
class Page(Generic[T]):
    items: list[T]


class Named(TypedDict):
    name: str


class Person(Named, total=False):
    age: int


class Point(NamedTuple):
    x: int
    y: float


class Annotations(unittest.TestCase):
    def test_values_are_converted_and_survive_a_round_trip(self):
        for annotation, text, expected in [
            (int, "2.0", 2),
            (float, "2", 2.0),
            (float | int, "2", 2),
            (Optional[str], "null", None),  # noqa: UP045
            (Literal["a", 1], "1", 1),
            (Color, '"red"', Color.RED),
            (UserId, "7", 7),
            (Annotated[int, "any"], "7", 7),
            (tuple[int, str], '[1, "a"]', (1, "a")),
            (tuple[int, ...], "[1, 2]", (1, 2)),
            (set[str], '["b", "a"]', {"a", "b"}),
            (dict[int, Color], '{"1": "red"}', {1: Color.RED}),
            (dict, '{"a": [null]}', {"a": [None]}),
            (Tree, '{"size": 1, "children": [{"size": 2}], "unknown": 0}', Tree(1, [Tree(2)])),
            (Page[Tree], '{"items": [{"size": 1}]}', Page([Tree(1)])),
            (Person, '{"name": "a"}', {"name": "a"}),
            (Person | Tree, '{"size": 1}', Tree(1)),
            (Point, "[1, 2]", Point(1, 2.0)),
            (datetime, '"2030-01-01T00:00:00.000Z"', datetime(2030, 1, 1, tzinfo=timezone.utc)),
            (date, '"2030-01-02"', date(2030, 1, 2)),
            (Decimal, '"0.10"', Decimal("0.10")),
            (UUID, f'"{UUID(int=1)}"', UUID(int=1)),
            (Any, r'"\ud800"', "\ud800"),
        ]:
            with self.subTest(annotation=annotation):
                value = converter(annotation)(json.loads(text))
                self.assertEqual((value, type(value)), (expected, type(expected)))
                self.assertEqual(converter(annotation)(decode(encode(value, "it"))), expected)

    def test_mismatch_names_the_path(self):
        for annotation, text, expected in [
            (int, "true", "x: expected an integer, got true"),
            (int, "1.5", "x: expected an integer, got 1.5"),
            (float, "1e999", "x: expected a number"),
            (str, r'"\ud800"', "x: expected a string without unpaired surrogates"),
            (Literal[1, "a"], "true", 'x: expected 1 or "a", got true'),
            (list[str] | None, '"ab"', "x: expected an array"),
            (Tree, '{"size": 1, "children": [{"size": "2"}]}', "x.children[0].size: expected an integer"),
            (Tree, '{"size": -1}', "x: the size is negative"),
            (Person, '{"age": 1}', "x: the field name is missing"),
            (dict[int, int], '{"a": 1}', "x.a: expected an integer"),
            (int | str, "[]", "x: no member of the union matches"),
            (Decimal, '"abc"', "x: expected a Decimal"),
        ]:
            with self.subTest(expected), self.assertRaises(Mismatch) as caught:
                converter(annotation)(json.loads(text))
            self.assertIn(expected, caught.exception.describe("x"))

    def test_arguments_and_results(self):
        class Shapes(Durable):
            @call
            def place(self, x: int, y: int = 2, *, label: str = "none") -> str:
                return f"{x} {y} {label}"

            @call
            def total(self, *numbers: int) -> int | None:
                return sum(numbers) or None

            @call
            def wrong(self) -> list[int]:
                return [1, "two"]

        world.reset()
        handler, shapes = serve(Dispatcher(Shapes)), world.object(Shapes, "k")
        self.assertEqual(shapes.place(label="a", x=1), "1 2 a")
        self.assertEqual(shapes.total(1, 2), 3)
        self.assertEqual(world.call(handler, "k", "total").body, b"null")
        self.assertEqual(world.call(handler, "k", "place", "[1, null]").body, b'"1 2 none"')
        for body, message in [
            ("", "the argument x is missing"),
            (" \n", "the argument x is missing"),
            ('[1, 2, "a", 4]', "too many arguments"),
            ("[NaN]", "must be JSON"),
            (b"\xff", "must be JSON"),
            ("[" * 100_000, "must be JSON"),
        ]:
            with self.assertRaisesRegex(Refused, f"^invalid: .*{message}"):
                world.call(handler, "k", "place", body)
        with self.assertRaisesRegex(TypeError, r"the result of wrong\[1\]: expected an integer"):
            shapes.wrong()


def class_of(source):
    """Loads a handler as the build does."""
    module = ModuleType("handler")
    imports = "from shardloom_guest import *\nfrom shardloom_guest.workflow import *\n"
    exec(imports + textwrap.dedent(source), vars(module))
    return find_class(module)


class Definitions(unittest.TestCase):
    def test_settings_are_inherited_and_merged(self):
        cls = class_of("""
            class Base(Durable, resident=True, limits={"changes": 5, "deadline_ms": 1}):
                @query
                def look(self): ...
            class Room(Base, timeout="1m 30s", limits={"deadline_ms": 2}):
                LIMITS = {}
                @internal
                def tick(self): ...
                @call(interrupts=True)
                async def stop(self): ...
        """)
        self.assertEqual(
            cls._shardloom_definition().settings,
            {
                "state_scope": "object",
                "read_only": ["look"],
                "host_only": ["tick"],
                "interrupting": ["stop"],
                "resident": True,
                "timeout_ms": 90_000,
                "limits": {"changes": 5, "deadline_ms": 2},
            },
        )

    def test_mistakes_in_a_member(self):
        for member, message in [
            ("def add(self): ...", "exposes nothing: decorate"),
            ("@query\nasync def look(self): ...", "is a query, which cannot wait"),
            ("@call\n@query\ndef look(self): ...", "only one of"),
            ("@call\ndef send(self): ...", "C.send: the name is reserved"),
            ("lines = []", "all objects would share this list"),
            ("settings = {'resident': True}", "settings are class keywords"),
            ("@call\ndef f(self, data: bytes): ...", "C.f: bytes has no JSON form"),
            ("@call\ndef f(self) -> 'Missing': ...", "C.f: name 'Missing' is not defined"),
            ("@call\ndef f(self, **options): ...", "cannot be passed"),
            ("@call\ndef f(): ...", "first parameter must be `self`"),
            ("@call\ndef f(self): yield", "cannot be a generator"),
            ("@staticmethod\n@call\ndef f(): ...", "remove @staticmethod"),
            ("@query(events=['said'])\ndef f(self): ...", "lists Event attributes"),
            ("said = Event[complex]()", "C.said: complex has no JSON form"),
            ("said: Event[str]", r"said = Event\[\.\.\.\]\(\)"),
            ("said = Event[str]", r"said = Event\[\.\.\.\]\(\)"),
            ("@call\ndef on_connect(self, socket): ...", "it is a hook"),
            ("def onMessage(self, socket, data): ...", "named on_message"),
            ("def on_message(self, data): ...", r"must be \(self, socket, data\)"),
            ("async def authorize(self, method): ...", "remove `async`"),
            ("def __init__(self, key): ...", r"must be \(self\)"),
        ]:
            with self.subTest(member), self.assertRaisesRegex(TypeError, message):
                class_of("class C(Durable):\n" + textwrap.indent(member, "    "))

    def test_mistakes_in_a_module(self):
        run = "\n    async def run(self, step): ...\n"
        for source, message in [
            ("class C: ...", "must define a subclass of Durable"),
            ("class A(Durable): ...\nclass B(Durable): ...", "has A and B"),
            ("class C(Durable, residant=True): ...", "residant is not a setting"),
            ("class C(Workflow): ...", "must define `async def run"),
            ("class C(Workflow):\n    def run(self, step): ...", "must define `async def run"),
            ("class C(Workflow):\n    @call" + run, "without a decorator"),
            ("class C(Workflow):" + run + "    def cancel(self): ...", "needs @call too"),
        ]:
            with self.subTest(source), self.assertRaisesRegex(TypeError, message):
                class_of(source)

    def test_world_of_a_class(self):
        with tempfile.TemporaryDirectory() as project:
            handler = Path(project, "handler.py")
            for source, expected in [
                ("from shardloom_guest import Durable\nclass Handler(Durable): ...", "shard-handler-class"),
                ("import shardloom_guest as sdk\nclass C(sdk.Durable): ...", "shard-handler-class"),
                ("from shardloom_guest import aiofetch, workflow", "shard-handler-class-sending"),
            ]:
                handler.write_text(source)
                self.assertEqual(world_of(handler), expected)

    def test_class_can_be_imported_without_a_host(self):
        program = """
            import urllib.request
            from shardloom_guest import aiofetch, workflow
            assert urllib.request._opener is None
            import shardloom_testing
        """
        command = [sys.executable, "-c", textwrap.dedent(program)]
        errors = subprocess.run(command, cwd=HERE, capture_output=True, text=True).stderr
        self.assertIn("ImportError: import shardloom_testing before the handler", errors)
