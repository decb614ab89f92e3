"""Stalls, resuming, compensation, combined steps and calls, on the test host."""

import asyncio
import random
import sys
import unittest
from contextlib import suppress
from dataclasses import replace
from functools import partial
from unittest.mock import patch

# isort: off
from shardloom_testing import Refused, world
from shardloom_testing_objects import Objects

from shardloom_guest import Conflict, call, internal, place, query, state
from shardloom_guest.classes.dispatch import PROMOTED_HEADER
from shardloom_guest.workflow import StepError, Workflow
from shardloom_guest.workflow.journal import STEPS
# isort: on


def promotions():
    """Keeps the instance that a reply asks to promote, as a node does."""
    headers = []

    def dispatch(objects, request):
        reply = objects._dispatcher(replace(request, headers=[*request.headers, *headers]))
        headers.extend(header for header in reply.headers if header[0] == PROMOTED_HEADER)
        return reply

    return patch.object(Objects, "_dispatch", dispatch)


def deploy(script, **settings):
    """Deploys a version, and starts the run unless it has started."""

    class Scripted(Workflow, **settings):
        run = script

        @internal
        def reserve(self, count: int) -> str:
            self.state.set("reserved", self.reserved() + count + 100)
            return "x" * count or fail(Conflict("sold out"))

        @query
        def reserved(self) -> int:
            return self.state.get("reserved") or 0

        @call
        def forge(self, ticket: str) -> None:
            getattr(self.send(Scripted, "r"), "$reply")(ticket, {"result": "forged"})

    run, deploy.stock = world.object(Scripted, "r"), world.object(Scripted, "stock")
    if "early_signals" not in settings:
        run.start()
        world.advance(0)
    return run


def fail(error):
    raise error


def resume(run, **options):
    getattr(run, "$resume")(options)
    return end(run)


def end(run):
    world.advance("1h")
    status = run.status()
    return status["stall"]["code"] if "stall" in status else status.get("result", status["status"])


class Base(unittest.TestCase):
    def setUp(self):
        world.reset()


class Recovery(Base):
    def test_longer_retention_applies_to_finished_runs(self):
        async def script(self, step):
            return 1

        deploy(script, retention="30m")
        run = deploy(script, retention="30d")
        self.assertEqual(end(run), 1)
        world.advance("30d")
        self.assertIsNone(run.status())

    def test_no_deploy_or_resume_drops_a_compensation(self):
        def saga(name):
            async def script(self, step):
                step.compensate(name or fail(OSError("oops")), lambda: refunds.append(name))
                await step.wait_for("go")

            return script

        for name, code in [("renamed", "diverged"), (None, "bug")]:
            world.reset()
            refunds = []
            deploy(saga("refund"))
            run = deploy(saga(name))
            run.cancel()
            self.assertEqual([end(run), resume(run, skipUnreached=True)], [code, code])
            self.assertEqual((resume(deploy(saga("refund"))), refunds), ("cancelled", ["refund"]))

    def test_resume_restores_the_retries_and_keeps_the_key(self):
        def shipping(options):
            async def script(self, step):
                def ship():
                    return keys.append(step.key) or len(keys) == 12 or fail(OSError("down"))

                await step.do("ship", ship, **options)

            return script

        for options, stop in [({"retries": 5}, "failed"), ({}, "retries")]:
            world.reset()
            keys = []
            run = deploy(shipping(options))
            self.assertEqual((end(run), len(keys)), (stop, 6))
            self.assertEqual((resume(run), len(keys), len(set(keys))), ("completed", 12, 1))

    def test_strict_can_only_be_true(self):
        async def script(self, step):
            pass

        self.assertEqual(end(deploy(script, strict=True)), "completed")
        with self.assertRaisesRegex(TypeError, "every workflow is strict"):
            deploy(script, strict=False)

    def test_error_of_the_host_is_retried_and_then_stalls(self):
        async def script(self, step):
            await step.do("tell", lambda: self.send("other", "k").note("x" * size), retries=2)

        size = 1_100_000
        run = deploy(script)
        self.assertEqual((end(run), run.status()["steps"][0]["attempts"]), ("host", 3))
        size = 1
        self.assertEqual((resume(run), len(world.messages())), ("completed", 1))

    def test_run_needs_a_patch_for_a_new_step(self):
        def version(condition):
            async def script(self, step):
                if is_checked := condition(step):
                    await step.do("check", int)
                await step.do("charge", int)
                await step.sleep("pause", 1)
                return is_checked

            return deploy(script)

        version(lambda step: False)
        self.assertEqual(end(version(lambda step: True)), "diverged")
        self.assertIs(resume(version(lambda step: step.patched("check"))), False)
        world.reset()
        self.assertIs(end(version(lambda step: step.patched("check"))), True)

    def test_cancel_compensates_in_reverse_and_delays_the_retention(self):
        async def script(self, step):
            step.compensate("release", lambda: done.append("release"))
            room = await step.do("book", lambda: 7)
            step.compensate("refund", lambda: fail(OSError()) if is_down else done.append(f"refund {room}"))
            await step.do("charge", lambda: fail(OSError("no response")))

        done, is_down = [], True
        run = deploy(script, retention="1d")
        run.cancel()
        world.advance("2d")
        self.assertEqual(end(run), "compensation")
        is_down = False
        self.assertEqual((resume(run), done), ("cancelled", ["refund 7", "release"]))
        world.advance("1d")
        self.assertIsNone(run.status())

    def test_early_signals_expire(self):
        async def script(self, step):
            return await step.wait_for("go")

        for delay, expected in [("59m", True), ("1h", "waiting")]:
            world.reset()
            run = deploy(script, early_signals="1h")
            run.signal("go")
            world.advance(delay)
            run.start()
            self.assertEqual(end(run), expected)

    def test_no_generated_saga_both_refunds_and_ships(self):
        self.assertEqual({self.check_saga(seed) for seed in range(40)}, {"completed", "failed", "diverged"})

    def check_saga(self, seed):
        world.reset()
        dice, done, is_down = random.Random(seed), [], False
        uses_except, is_sold_out = dice.random() < 0.5, dice.random() < 0.3
        program = dice.choices(["do", "wait", "gather"], k=4)

        def body(name):
            return lambda: fail(OSError("down")) if is_down else done.append(name)

        def version(bug_at=None):
            async def script(self, step):
                async def branch(name, delay):
                    await step.sleep("pause", delay)
                    await step.do("work", body(name))

                if not uses_except:
                    step.compensate("refund", body("refund"))
                await step.do("charge", body("charge"))
                try:
                    for index, kind in enumerate(program):
                        if kind == "gather":
                            await asyncio.gather(branch(f"{index}a", 3), branch(f"{index}b", 1))
                        else:
                            await (branch(index, 0) if kind == "do" else step.wait_for("go", timeout=9))
                        if index == bug_at:
                            raise ValueError("bug")
                    await step.do("ship", (lambda: fail(Conflict("no"))) if is_sold_out else body("ship"))
                except Exception:
                    if uses_except:
                        await step.do("refund", body("refund"))
                    raise

            return deploy(script)

        for _ in range(6):
            is_down, run = dice.random() < 0.3, version(dice.randrange(7))
            with suppress(Refused):
                dice.choice([lambda: run.signal("go"), getattr(run, "$resume")])()  # noqa: B023
            world.advance(dice.choice([1, 4, 40]))
        is_down, run = False, version()
        with suppress(Refused):
            resume(run)
        outcome, report = end(run), f"seed {seed}: {done}"
        self.assertEqual((len(set(done)), "ship" in done), (len(done), outcome == "completed"), report)
        if not uses_except or outcome != "diverged":
            expected = "failed" if is_sold_out else "completed", is_sold_out
            self.assertEqual((outcome, "refund" in done), expected, report)
        return outcome


class CombinedSteps(Base):
    def test_race_replays_with_the_same_winner(self):
        async def script(self, step):
            tasks = [asyncio.ensure_future(step.wait_for(name)) for name in "ab"]
            [winner], _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            await step.sleep("pause", 1)
            return winner.result()

        for order in ["ab", "ba"]:
            world.reset()
            run = deploy(script)
            for name in order:
                run.signal(name, name)
            self.assertEqual(end(run), order[0])

    def test_cancelled_wait_leaves_its_signal_to_the_next(self):
        async def script(self, step):
            task = asyncio.ensure_future(step.wait_for("go"))
            await step.sleep("pause", 1)
            task.cancel()
            return await step.wait_for("go")

        run = deploy(script)
        self.assertEqual([end(run), run.signal("go", 7), end(run)], ["waiting", True, 7])

    @unittest.skipIf(sys.version_info < (3, 11), "Python 3.10 has no TaskGroup")
    def test_failed_step_in_a_task_group_fails_the_run(self):
        async def script(self, step):
            async with asyncio.TaskGroup() as group:
                group.create_task(step.wait_for("go"))
                group.create_task(step.do("a", lambda: fail(Conflict("no"))))

        self.assertEqual(end(deploy(script)), "failed")

    @patch.object(Objects, "replays_workflows", False)
    def test_resident_run_replays_only_after_a_failed_attempt(self):
        async def script(self, step):
            replays.append(1)
            await step.wait_for("go")
            await step.do("flaky", lambda: 1 / (step.attempt - 1))
            return sum([await step.do("add", lambda: 1) for _ in range(20)])

        replays = []
        run = deploy(script, resident=True)
        run.signal("go")
        self.assertEqual((end(run), len(replays)), (20, 2))

    def test_promoted_run_continues_until_its_journal_changes(self):
        async def script(self, step):
            replays.append(1)
            try:
                for _ in range(40):
                    await step.do("add", lambda: 1)
                await asyncio.gather(*(step.do("add", lambda: 1) for _ in range(40)))
                await step.wait_for("first")
                await step.wait_for("second")
            finally:
                closed.append(1)

        replays, closed = [], []
        with promotions():
            run = deploy(script)
            world.advance(0)
            run.signal("first")
            world.advance(0)
            self.assertEqual((len(replays), len(closed), run.status()["step"]["name"]), (18, 17, "second"))
            run.cancel()
            self.assertEqual((len(replays), len(closed)), (18, 18))

    def test_promoted_run_undoes_failed_attempts_without_reading_its_steps_again(self):
        async def script(self, step):
            def take(items):
                item = items.pop()
                if item >= 20 and step.attempt == 1:
                    raise OSError("try again")
                return [item + 1]

            items = [0]
            for _ in range(40):
                items = await step.do("take", partial(take, items), backoff=0.001)
            return items

        with promotions(), patch.object(state, "scan", wraps=state.scan) as scan:
            run = deploy(script)
            world.advance(0)
            scan.reset_mock()
            world.advance(1)
            self.assertNotIn(STEPS, [call.kwargs.get("prefix") for call in scan.call_args_list])
            self.assertEqual(end(run), [40])


class Calls(Base):
    def start(self, count, workload=None):
        async def script(self, step):
            try:
                return await step.call("reserve", workload or place().workload, "stock").reserve(count)
            except StepError as error:
                return [error.code, error.cause["message"]]

        world.reset()
        return deploy(script)

    def test_late_reply_has_the_result_or_the_failure(self):
        cases = [(2, ("xx", 102)), (0, (["conflict", "sold out"], 0)), (1_100_000, ("timeout", 0))]
        for count, expected in cases:
            run = self.start(count)
            self.assertEqual([end(run), resume(run)], ["timeout", "timeout"])
            world.deliver()
            self.assertEqual((end(run), deploy.stock.reserved()), expected)

    def test_reply_from_another_sender_is_ignored(self):
        run = self.start(1, "other")
        deploy.stock.forge(f"{run.status()['id']}:0:1")
        self.assertEqual((len(world.deliver()), end(run)), (1, "timeout"))


class FanOut(Base):
    def test_many_steps_finish_in_the_order_of_their_events(self):
        for seed in range(9):
            is_resident = seed % 3 > 0
            with self.subTest(seed), patch.object(Objects, "replays_workflows", not is_resident):
                world.reset()
                self.check(random.Random(seed), is_resident)

    def check(self, generator, is_resident):
        kinds = generator.choices(["do", "call", "sleep", "wait", "wait"], k=generator.choice([6, 40, 120]))
        times = [generator.randint(1, 20) for _ in kinds]
        replays = []

        async def script(self, step):
            async def one(index):
                if kinds[index] == "do":
                    result = await step.do("work", lambda: "x")
                elif kinds[index] == "call":
                    result = await step.call("call", place().workload, "stock").reserve(1)
                elif kinds[index] == "sleep":
                    result = await step.sleep("sleep", f"{times[index]}s")
                else:
                    result = await step.wait_for(f"go/{index}", timeout=f"{times[index]}s")
                finished.append([index, result])

            replays.append(1)
            finished = []
            # The waits of cancelled tasks are first in their queue, and must not hide the others.
            lost = [asyncio.ensure_future(step.wait_for(name, timeout="1ms")) for name in "abc"]
            await asyncio.sleep(0)
            for task in lost:
                task.cancel()
            await asyncio.gather(*map(one, range(len(kinds))))
            return finished

        run = deploy(script, resident=is_resident)
        expected = {index: "x" for index, kind in enumerate(kinds) if kind == "do"}
        reply_time = generator.randrange(20)
        for time in range(20):
            if time == reply_time:
                world.deliver()
                expected |= {index: "x" for index, kind in enumerate(kinds) if kind == "call"}
            for index in generator.choices(range(len(kinds)), k=generator.randrange(4)):
                run.signal(f"go/{index}", time)
                if kinds[index] == "wait":
                    expected.setdefault(index, time)
            world.advance(0)
            world.advance("1s")
            for index, kind in enumerate(kinds):
                if kind in ("sleep", "wait") and times[index] == time + 1:
                    expected.setdefault(index, None)
        self.assertEqual(end(run), [list(entry) for entry in expected.items()])
        if is_resident:
            self.assertEqual(len(replays), 1)
