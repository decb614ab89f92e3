"""A call that would lose part of its work fails, says why, and commits nothing."""

import asyncio
import gc
import time
import unittest
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

# isort: off
from shardloom_testing import world

from shardloom_guest import Conflict, Durable, Failed, Failure, Invalid, Request, call, query
from shardloom_guest.classes.dispatch import Dispatcher
# isort: on


@dataclass
class Poll:
    votes: dict[int, int] = field(default_factory=dict)


def run(action: Callable[[Any], Any]) -> Any:
    """Runs a function as a method of a class with several kinds of field."""

    class Subject(Durable):
        total = 0

        def __init__(self) -> None:
            self.seen = {"ids": [0]}
            self.poll = Poll()
            self.loaded = self.state.get("loaded", 0)
            self.scratch = None

        @cached_property
        def answer(self) -> int:
            return 42

        @call
        def act(self) -> Any:
            return action(self)

        @query
        def done(self) -> None: ...

    return world.object(Subject, "k").act()


async def debit_and_fail(self: Any) -> None:
    self.state.set("debit", 1)
    raise Conflict("no credit")


async def debit_and_wait(self: Any) -> None:
    self.state.set("debit", 1)
    await asyncio.sleep(60)


class LostChanges(unittest.TestCase):
    def setUp(self) -> None:
        world.reset()

    def assert_fails(self, action: Callable[[Any], Any], message: str) -> None:
        rows = dict(world.rows)
        with self.assertRaisesRegex(Exception, message):
            run(action)
        self.assertEqual(world.rows, rows)

    def test_changed_field_fails(self) -> None:
        for name, change in {
            "total": lambda self: setattr(self, "total", 1),
            "seen": lambda self: self.seen["ids"].__setitem__(0, 1),
            "poll": lambda self: self.poll.votes.update({1: 1}),
            "loaded": lambda self: setattr(self, "loaded", 1),
        }.items():
            with self.subTest(name):
                self.assert_fails(
                    lambda self, change=change: [self.state.set("other", 1), change(self)],
                    f"the change to Subject.{name} would be lost",
                )

    def test_scratch_and_loaded_fields_may_change(self) -> None:
        def change(self: Any) -> int:
            self.scratch = self.absent = self.answer
            self.loaded += 1
            self.state.set("loaded", self.loaded)
            return self.loaded

        self.assertEqual([run(change), run(change)], [1, 2])

    def test_integer_keys_need_a_type(self) -> None:
        def vote(self: Any, **options: Any) -> int:
            votes = Counter(self.state.get("votes", {}, **options))
            votes[1] += 1
            self.state.set("votes", votes)
            return votes[1]

        self.assert_fails(vote, "has the key 1, which would be read back as a string")
        self.assert_fails(lambda self: self.state.set("a", [{"b": {None: 1}}]), "has the key None")
        self.assertEqual([run(lambda self: vote(self, type=dict[int, int])) for _ in range(3)], [1, 2, 3])
        run(lambda self: self.state.set("a", {1: 1}, type=dict[int, int]))
        run(lambda self: self.state.set("a", [{"1": 1}, Poll({1: 1})]))

    def test_changed_copy_must_be_stored(self) -> None:
        def vote(self: Any, stores: bool = False) -> int:
            votes = self.state.get("votes", [0, 0])
            votes[1] += 1
            if stores:
                self.state.set("votes", votes)
            return votes[1]

        for count in [1, 2]:
            self.assert_fails(vote, "the change to the value of 'votes' would be lost")
            self.assertEqual(run(lambda self: vote(self, stores=True)), count)
        self.assertEqual(run(lambda self: self.state.get("votes")), [0, 2])

    def test_helper_without_await_fails(self) -> None:
        async def start(self: Any, helper: Any) -> None:
            self.scratch = asyncio.create_task(helper(self))
            await asyncio.sleep(0)

        def forget(self: Any) -> None:
            self.state.set("credit", 1)
            debit_and_fail(self)

        self.assert_fails(forget, "debit_and_fail is async and was called without `await`")
        self.assert_fails(lambda self: start(self, debit_and_fail), "no credit")
        self.assert_fails(lambda self: start(self, debit_and_wait), "debit_and_wait has written, but not fin")

    def test_garbage_of_an_earlier_call_fails_no_other(self) -> None:
        def leave_cycle(self: Any) -> None:
            cycle: list[object] = [debit_and_fail(self)]
            cycle.append(cycle)
            raise Conflict("rejected")

        with self.assertWarnsRegex(RuntimeWarning, "debit_and_fail"):
            self.assert_fails(leave_cycle, "rejected")
            run(lambda _: gc.collect())

    def test_handled_task_failure_commits(self) -> None:
        async def handle(self: Any) -> str:
            [error] = await asyncio.gather(debit_and_fail(self), return_exceptions=True)
            return str(error)

        self.assertEqual(run(handle), "no credit")

    def test_point_in_time_is_not_a_duration(self) -> None:
        for action, message in [
            (lambda self: self.timer("a", after=time.time() + 1).act(), "looks like a point in time"),
            (lambda self: self.timer("a", every=time.time() * 1000).act(), "looks like a point in time"),
            (lambda self: self.state.set("a", 1, ttl=time.time() + 1), "looks like a point in time"),
            (lambda self: self.timer("a", at=time.time() * 1000).act(), "looks like milliseconds"),
        ]:
            self.assert_fails(action, message)


class FailureCodes(unittest.TestCase):
    def test_own_failure_cannot_pass_for_a_rejection(self) -> None:
        class Guarded(Durable):
            def authorize(self, method: str) -> bool:
                return method != "private"

            @call
            def private(self) -> None: ...

            @call
            def echo(self, text: str) -> None:
                raise Failed(text)

        for method, body, case, message in [
            ("private", b"", Failed, "[shardloom:denied] not authorized"),
            ("echo", b'["not authorized to connect"]', Failed, "[shardloom:method] not authorized"),
            ("nothing", b"", Invalid, "[shardloom:unknown-method] Guarded has no"),
            ("echo", b'["[shardloom:denied] a"]', Failed, "[shardloom:method] [shardloom:denied] a"),
        ]:
            with self.subTest(method), self.assertRaises(Failure) as raised:
                Dispatcher(Guarded).with_codes(Request("k", method, [], body))
            self.assertEqual(raised.exception.case, case.case)
            self.assertEqual(str(raised.exception)[: len(message)], message)


if __name__ == "__main__":
    unittest.main()
