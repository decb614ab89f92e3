"""Runs mypy in a project as `shardloom new` lays it out."""

import os
import re
import shutil
import subprocess
import sys
import tempfile
import unittest
from importlib.util import find_spec
from pathlib import Path

SDK = Path(__file__).resolve().parent.parent
TEMPLATES = SDK.parent / "templates"

#: Each line that must fail ends with its error code.
USAGE = """
from dataclasses import dataclass

from shardloom_client import Client, subscribe, with_options
from shardloom_guest import Durable, Event, call, internal, query
from shardloom_guest.workflow import Step, Workflow
from shardloom_testing import world


@dataclass
class Line:
    text: str


class Room(Durable, resident=True, timeout="1m"):
    said = Event[Line]()

    @call(interrupts=True)
    async def say(self, line: Line) -> int:
        self.said.publish(line)
        self.said.publish("text")  # arg-type
        self.sayd.publish(line)  # attr-defined
        self.timer("t", after="1m").remind(1)
        self.timer("t", after="1m").remind("1")  # arg-type
        self.timer("t", after="1m").remember(1)  # attr-defined
        self.send(Room, "other").say(line)
        self.send(Room, "chat", "other").say()  # call-arg
        self.query(Room, "other").history()[0].txet  # attr-defined
        self.state.get("line", type=Line).text  # union-attr
        return self.state.get("count", 0)

    @internal
    async def remind(self, id: int) -> None: ...

    @query(events=[said])
    def history(self, skip: int = 0) -> list[Line]:
        return self.state.get("lines", [], type=list[Line])

    @query(events=[sayd])  # name-defined
    def other(self) -> None: ...


class Wrong(Durable, resident="yes"): ...  # arg-type


class Order(Workflow, retention="7d"):
    async def run(self, step: Step, item: str, count: int = 1) -> str:
        async def fetch() -> Line:
            return Line(item)

        (await step.do("a", fetch, retries=1)).text
        (await step.do("b", lambda: 1)).text  # attr-defined
        (await step.wait_for("c", type=Line)).text
        (await step.wait_for("c", type=Line, timeout=5)).text  # union-attr
        return item


room = world.object(Room, "lobby")
count: int = room.say(Line("hi"))
room.say("hi")  # arg-type
room.shout(Line("hi"))  # attr-defined
lines: list[Line] = world.events(room.said)
world.events(room.sayd)  # attr-defined
world.object(Order, "o").start("tea", count=2)["id"]
world.object(Order, "o").start(7)  # arg-type

remote = Client("http://127.0.0.1:7080").object(Room, "chat", "lobby")
count = with_options(remote.say, idempotency_key="k")(Line("hi"))
remote.say(1)  # arg-type
subscribe(remote.history, "1")  # arg-type
for update in subscribe(remote.history, 1):
    if update.kind == "state":
        count = update.data  # assignment
Client("http://127.0.0.1:7080").object("chat", "lobby").anything(1)
"""


@unittest.skipUnless(find_spec("mypy"), "pip install mypy")
class Types(unittest.TestCase):
    def test_mistakes_fail_and_the_templates_pass(self):
        with tempfile.TemporaryDirectory() as directory:
            project = Path(directory)
            for source in [*SDK.glob("shardloom_*"), *SDK.with_name("client-python").glob("shardloom_*.py")]:
                (shutil.copytree if source.is_dir() else shutil.copy)(source, project / source.name)
            shutil.copy(TEMPLATES / "python/mypy.ini", project)
            for number, template in enumerate(["python", "python-chat", "python-sql", "python-workflow"]):
                shutil.copy(TEMPLATES / template / "handler.py", project / f"handler{number}.py")
                test = (TEMPLATES / template / "test_handler.py").read_text()
                (project / f"test{number}.py").write_text(
                    test.replace("from handler ", f"from handler{number} ")
                )
            (project / "usage.py").write_text(USAGE)
            command = [sys.executable, "-m", "mypy", "--cache-dir", os.devnull]
            output = subprocess.run(command, cwd=project, capture_output=True, text=True).stdout
        expected = [
            ("usage.py", str(number), line.partition("  # ")[2])
            for number, line in enumerate(USAGE.split("\n"), start=1)
            if "  # " in line
        ]
        self.assertEqual(re.findall(r"(?m)^(\S+):(\d+): error: .*\[([a-z-]+)\]$", output), expected, output)
