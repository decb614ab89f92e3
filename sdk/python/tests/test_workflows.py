"""Workflows on the test host."""

import asyncio
import gc
import json
import unittest
import weakref
from dataclasses import dataclass
from itertools import product

# isort: off
from shardloom_testing import Refused, world

from shardloom_guest import Event, Invalid, aiofetch, call, fetch, query, state, timers
from shardloom_guest.workflow import Step, StepError, Workflow
# isort: on

URL = "https://api.example.com/x"


@dataclass
class Receipt:
    cents: int


def workflow(script, **settings):
    """Deploys a workflow whose `run` is `script`, and returns the run with the key `r`."""

    class Scripted(Workflow, **settings):
        noted = Event[str]()
        run = script

        @call
        def forget(self) -> None:
            self.erase()

        @call
        def drop_timer(self) -> None:
            timers.cancel("$workflow")

        @query
        def rows(self) -> dict:
            return dict(self.state.items())

    return world.object(Scripted, "r")


def started(script, *args, **settings):
    run = workflow(script, **settings)
    run.start(*args)
    world.advance(0)
    return run


def outcome(run):
    status = run.status()
    return status["status"], status.get("error", status.get("result"))


class Base(unittest.TestCase):
    def setUp(self):
        world.reset()


class Steps(Base):
    def test_rows_and_events(self):
        bodies = []

        async def script(self, step: Step, order: Receipt, note: str = "") -> Receipt:
            async def charge() -> Receipt:
                bodies.append((step.key, json.loads(state.get("$workflow/step/0000"))["status"]))
                return order

            receipt = await step.do("pay now", charge)
            await step.sleep("pause", "1m")
            return Receipt(receipt.cents + await step.wait_for("tip", type=int))

        run, start = started(script, Receipt(5)), round(world.now() * 1000)
        self.assertEqual(run.status()["step"]["wakeAt"], start + 60_000)
        world.advance(60)
        run.signal("tip", 2)
        world.advance(0)
        id, end = run.status()["id"], start + 60_000
        step = {"count": 0, "status": "completed", "attempts": 0, "startedAt": start, "finishedAt": end}
        progress = {"completions": 3, "version": 1}
        step["order"] = 0
        self.assertEqual(
            {key.decode().removeprefix("$workflow/"): json.loads(value) for key, value in world.rows.items()},
            {
                "run": {"id": id, "status": "completed", "startedAt": start, "updatedAt": end} | progress,
                "input": [{"cents": 5}],
                "result": {"cents": 7},
                "step/0000": {**step, "name": "pay now", "kind": "do", "attempts": 1, "finishedAt": start},
                "output/0000": {"cents": 5},
                "step/0001": {**step, "name": "pause", "kind": "sleep", "order": 1},
                "step/0002": {**step, "name": "tip", "kind": "wait", "startedAt": end, "order": 2},
                "output/0002": 2,
            },
        )
        self.assertEqual(bodies, [(f"{id}:pay%20now:0", "running")])
        self.assertEqual(
            [status["status"] for status in world.events(run.status_changed)],
            ["running", "running", "sleeping", "waiting", "completed"],
        )
        self.assertEqual((world.timers("r"), run.rows()), ([], {}))

    def test_failed_attempt_writes_nothing_and_keeps_its_key(self):
        attempts = []

        async def script(self, step):
            async def flaky():
                attempts.append((step.key, step.attempt, world.now() - start))
                self.state.set(f"attempt {step.attempt}", True)
                self.noted.publish(str(step.attempt))
                self.send("mail", "ada").deliver(step.attempt)
                await asyncio.sleep(0)
                if step.attempt < 4:
                    raise OSError("down")

            await step.do("first", lambda: self.state.set("first", True))
            await step.sleep("no time", -1)
            await step.do("flaky", flaky, max_backoff=3)

        start = world.now()
        run = started(script)
        self.assertEqual((run.status()["step"]["error"], run.rows()), ("OSError: down", {"first": True}))
        world.advance(60)
        key = attempts[0][0]
        self.assertEqual(attempts, [(key, 1, 0), (key, 2, 1), (key, 3, 3), (key, 4, 6)])
        self.assertEqual(run.rows(), {"first": True, "attempt 4": True})
        self.assertEqual(
            (world.events(run.noted), [sent.body for sent in world.messages()]), (["4"], [b"[4]"])
        )

    def test_permanent_failures_raise_step_error(self):
        def reject():
            raise Invalid("no stock")

        async def stall():
            while True:
                try:
                    await asyncio.sleep(3600)
                except BaseException:
                    pass

        world.answers(URL, error="connection-timeout")

        async def script(self, step):
            errors = []
            for body in [lambda: 1 / 0, lambda: fetch.get(URL), stall, reject]:
                try:
                    await step.do("try", body, retries=1, timeout="1ms")
                except StepError as error:
                    errors.append(error.reason.partition(":")[0])
            return errors

        run = started(script)
        world.advance(60)
        errors = ["ZeroDivisionError", "FetchError", "TimeoutError", "Invalid"]
        self.assertEqual(outcome(run), ("completed", errors))
        self.assertEqual([step["attempts"] for step in run.status()["steps"]], [2, 2, 2, 1])

    def test_connection_limit_uses_no_attempt(self):
        async def script(self, step):
            return await step.do("get", lambda: fetch.get(URL).text(), retries=0)

        world.answers(URL, error="connection-limit-reached")
        run = started(script)
        world.advance(2)
        world.answers(URL, "ok")
        world.advance(1)
        [step] = run.status()["steps"]
        self.assertEqual((outcome(run), step["attempts"], step["deferrals"]), (("completed", "ok"), 1, 3))

    def test_step_sends_requests_that_it_does_not_await(self):
        async def notify():
            await aiofetch.post(URL)
            await aiofetch.post(URL)

        async def script(self, step):
            await step.do("notify", lambda: asyncio.create_task(notify()).done())

        world.answers(URL, "sent")
        self.assertEqual((outcome(started(script))[0], len(world.fetched())), ("completed", 2))

    def test_signals_are_taken_in_order_or_time_out(self):
        async def script(self, step):
            return [await step.wait_for("a", timeout="1h") for _ in range(3)]

        run = workflow(script)
        run.start()
        for name, value in [("a/000000", "other"), ("a", 0), ("a", False)]:
            run.signal(name, value)
        world.advance(3599)
        self.assertEqual(outcome(run), ("waiting", None))
        world.advance(1)
        self.assertEqual(json.dumps(outcome(run)), '["completed", [0, false, null]]')
        self.assertFalse([key for key in world.rows if b"signal" in key])


class Methods(Base):
    async def script(self, step, options: dict | None = None):
        await step.do("key", lambda: self.state.set("key", step.key))
        await step.wait_for("never")

    def test_start_is_idempotent(self):
        run = workflow(Methods.script)
        self.assertIsNone(run.status())
        with self.assertRaisesRegex(Refused, "^invalid: start: argument options"):
            run.start(1)
        self.assertEqual(run.start({"a": 1, "b": 2})["id"], run.start(options={"b": 2.0, "a": 1})["id"])
        with self.assertRaisesRegex(Refused, "^conflict"):
            run.start({"a": True, "b": 2})

    def test_start_with_an_explicit_default_is_the_same_input(self):
        async def script(self, step, receipt: Receipt, count: int = 2):
            await step.sleep("pause", "2h")

        run = started(script, Receipt(1))
        self.assertEqual(run.start(Receipt(1), 2)["status"], "sleeping")
        with self.assertRaisesRegex(Refused, "^conflict"):
            run.start(Receipt(1), 3)
        world.advance("2h")
        self.assertEqual(outcome(run), ("completed", None))

    def test_cancel(self):
        with self.assertRaisesRegex(Refused, "^not-found"):
            workflow(Methods.script).cancel()
        run = started(Methods.script)
        self.assertEqual([run.cancel("enough"), run.cancel(), run.signal("never")], [True, False, False])
        self.assertEqual((outcome(run), world.timers("r")), (("cancelled", "enough"), []))
        self.assertEqual([step["status"] for step in run.status()["steps"]], ["completed", "cancelled"])

    def test_signal_limits(self):
        run = started(Methods.script)
        for name, value in [("", 1), ("x" * 129, 1), ("big", "x" * (64 << 10))]:
            with self.assertRaisesRegex(Refused, "^invalid"):
                run.signal(name, value)

    def test_many_signals_are_taken_over_several_transactions(self):
        async def script(self, step):
            await step.sleep("busy", 1)
            return [await step.wait_for("part") for _ in range(150)]

        run = started(script, limits={"changes": 400})
        for index in range(150):
            run.signal("part", index)
        self.assertEqual(json.loads(world.rows[b"$workflow/signals"]), {"received": 150, "taken": 0})
        world.advance(1)
        self.assertEqual(outcome(run), ("completed", list(range(150))))

    def test_last_turn_has_room_for_a_full_step_and_all_signals(self):
        async def script(self, step):
            await step.sleep("busy", 1)
            await step.do("write", lambda: [self.state.set(f"row {row}", row) for row in range(1000)])
            await step.wait_for("a")

        run = started(script)
        for _ in range(1000):
            run.signal("a")
        with self.assertRaisesRegex(Refused, "^conflict"):
            run.signal("a")
        world.advance(1)
        self.assertEqual(outcome(run), ("completed", None))
        self.assertFalse([key for key in world.rows if b"signal" in key])

    def test_signal_after_the_timeout_is_late_even_if_the_turn_is(self):
        async def script(self, step):
            return [await step.wait_for("a", timeout="1m"), await step.wait_for("a")]

        for early in [None, "early"]:
            world.reset()
            run = started(script)
            if early:
                run.signal("a", early)
            run.drop_timer()
            world.advance(60)
            run.signal("a", "late")
            world.advance(0)
            self.assertEqual(outcome(run), ("completed", [early, "late"]))

    def test_declared_signals_reject_the_sender(self):
        async def script(self, step):
            return (await step.wait_for("paid")).cents

        run = started(script, signals={"paid": Receipt, "go": bool})
        with self.assertRaisesRegex(Refused, '^invalid: the signal "paid": the field cents is missing'):
            run.signal("paid", {"id": 1})
        with self.assertRaisesRegex(Refused, '^invalid: there is no signal "payed". .*: paid, go'):
            run.signal("payed", {"cents": 1})
        run.signal("paid", Receipt(5))
        world.advance(0)
        self.assertEqual(outcome(run), ("completed", 5))

    def test_wrong_declarations_fail_the_build(self):
        for signals, message in [(["go"], "must map names to types"), ({"go": bytes}, "'go': bytes has no")]:
            with self.assertRaisesRegex(TypeError, message):
                workflow(Methods.script, signals=signals)
        for name, value in [("signals", {"go": bool}), ("retention", "1d")]:
            with self.assertRaisesRegex(TypeError, f"`{name}` is a class keyword"):
                type("Order", (Workflow,), {"run": Methods.script, name: value})

    def test_deleted_timer_stalls_until_start_or_signal(self):
        async def script(self, step, kind: str):
            if kind == "sleep":
                await step.sleep("pause", "1m")
            elif kind == "wait":
                await step.wait_for("go", timeout="1m")
            else:
                await step.do("flaky", lambda: 1 / (step.attempt - 1), backoff="1m")

        for kind, resume in product(["sleep", "wait", "retry"], ["start", "signal"]):
            with self.subTest(kind=kind, resume=resume):
                world.reset()
                run = started(script, kind)
                self.assertNotIn("stalled", run.status())
                run.drop_timer()
                self.assertIs(run.status()["stalled"], True)
                getattr(run, resume)(kind)
                world.advance(59)
                self.assertEqual(run.status().keys() & {"step", "stalled"}, {"step"})
                world.advance(1)
                self.assertEqual((outcome(run)[0], "stalled" in run.status()), ("completed", False))

    def test_wait_without_timeout_stalls_only_if_its_signal_has_arrived(self):
        async def script(self, step):
            await step.wait_for("go")
            return await step.do("look", lambda: "stalled" in self.status())

        run = started(script)
        for name, is_stalled in [("go/on", False), ("go", True)]:
            run.signal(name)
            run.drop_timer()
            self.assertEqual("stalled" in run.status(), is_stalled)
        self.assertNotIn("stalled", run.start())
        world.advance(0)
        self.assertEqual(outcome(run), ("completed", False))

    def test_erased_run_gets_new_step_keys(self):
        run = started(Methods.script)
        first = run.rows()["key"]
        run.forget()
        self.assertNotEqual(started(Methods.script).rows()["key"], first)

    def test_retention_erases_a_finished_run(self):
        run = started(Methods.script, retention="1h")
        run.cancel()
        world.advance(3599)
        self.assertIsNotNone(run.status())
        world.advance(1)
        self.assertIsNone(run.status())


class Determinism(Base):
    def assert_stalls(self, script, message, code="mistake"):
        run = started(script)
        status = run.status()
        self.assertEqual((status["stall"]["code"], status["deadLetter"], run.rows()), (code, True, {}))
        self.assertIn(message, status["stall"]["message"])

    def test_mistakes_cannot_be_caught(self):
        for use, message in [
            (lambda step: step.do("a", object), "is not JSON"),
            (lambda step: step.do("a", lambda: Receipt(1)), "contains a Receipt"),
            (lambda step: step.do("a", int, timeout="1h"), "the timeout of a step"),
            (lambda step: step.do("a", int, retry=1), "retry"),
            (lambda step: step.key, "only inside the body"),
            (lambda step: step.wait_for("a") and step.do("b", int), 'without awaiting "a"'),
            (lambda step: asyncio.gather(step.wait_for("a"), step.wait_for("a")), "two steps wait"),
            (lambda step: asyncio.sleep(0, object()), "the result of run"),
        ]:

            async def script(self, step):
                try:
                    return await use(step)  # noqa: B023
                except Exception:
                    return "caught"

            with self.subTest(message):
                world.reset()
                self.assert_stalls(script, message)

    def test_nested_step(self):
        async def nested(self, step):
            async def outer():
                self.state.set("outer", 1)
                await step.do("b", lambda: None)

            await step.do("a", outer)

        self.assert_stalls(nested, "steps cannot be nested")

    def test_asyncio_timeout_around_a_wait(self):
        async def wrapped(self, step):
            await asyncio.wait_for(step.wait_for("go"), 2)

        async def raced(self, step):
            await step.do("a", lambda: None)
            tasks = map(asyncio.ensure_future, [step.sleep("go", "1h"), asyncio.sleep(2)])
            await asyncio.wait(list(tasks), return_when=asyncio.FIRST_COMPLETED)

        for script in [wrapped, raced]:
            with self.subTest(script.__name__):
                world.reset()
                self.assert_stalls(script, 'cannot fire during the step "go"')

    def test_timeout_that_a_body_leaves_or_that_has_fired_is_allowed(self):
        async def script(self, step):
            await step.do("leaky", lambda: bool(asyncio.get_running_loop().call_later(60, print)))
            await asyncio.sleep(0.001)
            await step.wait_for("go")

        self.assertEqual(outcome(started(script)), ("waiting", None))

    def test_step_without_await(self):
        async def script(self, step):
            step.do("a", lambda: None)

        self.assert_stalls(script, "`await` every step")

    def test_state_outside_a_step(self):
        async def script(self, step):
            saved = self.state
            await step.do("a", lambda: None)
            saved.set("outside", 1)

        self.assert_stalls(script, "state.set is not allowed in `run` outside a step")

    def test_request_outside_a_step(self):
        async def script(self, step):
            await step.do("a", lambda: fetch.get(URL).status)
            fetch.get(URL)

        world.answers(URL)
        self.assert_stalls(script, "an HTTP request is not allowed in `run` outside a step")
        self.assertEqual(len(world.fetched()), 1)

    def test_old_code_meets_a_newer_journal(self):
        async def new(self, step):
            await step.do("added", lambda: "new")
            await step.sleep("changed", "1m")
            return "new"

        async def old(self, step):
            await step.do("added", lambda: self.state.set("old", True))
            await step.do("changed", lambda: None)

        started(new)
        run = workflow(old)
        self.assertIn('the step "changed" is a do in this version', world.advance(60)[-1].text)
        self.assertEqual((run.status()["deadLetter"], run.rows()), (True, {}))
        self.assertIs(run.status()["stalled"], True)

    def test_bug_stalls_a_run_until_a_rollback(self):
        def version(bug):
            async def script(self, step, order: dict):
                await step.do("pay", lambda: bodies.append("pay"))
                if bug == "during replay":
                    return order["address"]
                await step.sleep("pause", "1m")
                await step.do("pack", lambda: bodies.append("pack"))
                return order["address"] if bug else await step.wait_for("go")

            return script

        for bug in ["during replay", "after a new step"]:
            with self.subTest(bug):
                world.reset()
                bodies = []
                started(version(None), {}).signal("go", "shipped")
                broken = workflow(version(bug))
                self.assertIn("run raised KeyError: 'address'", world.advance(60)[-1].text)
                self.assertIs(broken.status()["stalled"], True)
                workflow(version(None)).drop_timer()
                run = started(version(None), {})
                self.assertEqual((outcome(run), bodies), (("completed", "shipped"), ["pay", "pack"]))

    def test_other_errors_stall_the_run(self):
        async def before_any_step(self, step):
            return {}["address"]

        async def deliberate(self, step):
            await step.do("a", lambda: None)
            raise ValueError("out of stock")

        for script, error in [(before_any_step, "Key"), (deliberate, "Value")]:
            world.reset()
            self.assert_stalls(script, f"{error}Error", "bug")

    def test_old_code_ignores_unknown_steps(self):
        async def new(self, step):
            await step.do("shared", lambda: "from new")
            await step.sleep("added", "1m")

        async def old(self, step):
            return await step.do("shared", lambda: "from old")

        started(new)
        run = workflow(old)
        world.advance(60)
        self.assertEqual(outcome(run), ("completed", "from new"))


class EndOfTurn(Base):
    def test_except_cannot_intercept_it(self):
        async def script(self, step):
            try:
                await step.sleep("pause", 1)
                return await step.do("work", lambda: "done")
            except Exception:
                return "except Exception"
            except:  # noqa: E722
                return "bare except"

        run = started(script)
        self.assertEqual(outcome(run), ("sleeping", None))
        world.advance(1)
        self.assertEqual(outcome(run), ("completed", "done"))

    def test_finally_has_effects_only_at_the_real_end(self):
        world.answers(URL, "released")

        async def script(self, step):
            try:
                await step.sleep("pause", 1)
            finally:
                try:
                    state.set("cleanups", "ran")
                finally:
                    try:
                        if world.now() == start:
                            fetch.post(URL)
                    finally:
                        await step.do("release", lambda: fetch.post(URL).text())

        start = world.now()
        run = started(script)
        self.assertEqual((world.fetched(), len(run.status()["steps"])), ([], 1))
        self.assertNotIn(b"cleanups", world.rows)
        world.advance(1)
        self.assertEqual((outcome(run), len(world.fetched())), (("completed", None), 1))

    def test_loop_with_bare_except_is_freed_within_its_turn(self):
        locals_alive = weakref.WeakSet()

        async def script(self, step):
            async def stubborn():
                marker = asyncio.Event()
                locals_alive.add(marker)
                while True:
                    try:
                        return await step.wait_for("go")
                    except:  # noqa: E722
                        continue

            while True:
                try:
                    return await asyncio.create_task(stubborn())
                except:  # noqa: E722
                    continue

        gc.disable()
        self.addCleanup(gc.enable)
        run = started(script)
        self.assertEqual((outcome(run), len(locals_alive)), (("waiting", None), 0))
        run.signal("go")
        world.advance(0)
        self.assertEqual(outcome(run), ("completed", True))


class InAsyncTest(unittest.IsolatedAsyncioTestCase):
    async def test_turn_runs_inside_another_loop(self):
        async def script(self, step):
            return await step.do("a", lambda: asyncio.sleep(0, "done"))

        world.reset()
        self.assertEqual(outcome(started(script)), ("completed", "done"))
        await asyncio.sleep(0)
