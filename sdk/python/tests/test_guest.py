"""The helper, on `shardloom test-host`."""

import json
import os
import tempfile
import time
import unittest
from datetime import date, datetime, timedelta, timezone
from pathlib import Path
from unittest import mock

from shardloom_testing import Level, Refused, world
from shardloom_testing_pipe import Pipe

import shardloom_guest
import shardloom_messages
from shardloom_guest import (
    Conflict,
    Failed,
    Invalid,
    NotFound,
    Reply,
    Request,
    Sender,
    erasure,
    expiry,
    json_reply,
    messages,
    methods,
    reply,
    serve,
    state,
    timers,
)


class Case(unittest.TestCase):
    def setUp(self) -> None:
        world.reset()


class Piping(unittest.TestCase):
    def test_a_world_that_hangs_is_given_up_on(self) -> None:
        with tempfile.TemporaryDirectory() as place, mock.patch("shardloom_testing_pipe.ANSWER_WAIT_MAX", 0.02):
            program = Path(place, "hangs")
            program.write_text("#!/bin/sh\nexec sleep 600\n")
            program.chmod(0o755)
            for value in [b"", bytes(1 << 20)]:
                with mock.patch.dict(os.environ, SHARDLOOM_BIN=str(program)):
                    pipe = Pipe()
                with self.assertRaisesRegex(RuntimeError, "is not responding: check .* SHARDLOOM_BIN"):
                    pipe.ask("set", None, b"key", value)


class Serving(Case):
    def test_what_a_function_returns_becomes_a_reply(self) -> None:
        text = ("content-type", "text/plain; charset=utf-8")
        for answered, body, headers in [
            (None, b"", []),
            ("é", b"\xc3\xa9", [text]),
            (b"\xff", b"\xff", []),
            (json_reply({"a": "é"}), b'{"a":"\xc3\xa9"}', [("content-type", "application/json")]),
            (reply("x", {"x-a": "1"}), b"x", [("x-a", "1")]),
            (reply(b"x", [("x-a", "1"), ("x-a", "2")]), b"x", [("x-a", "1"), ("x-a", "2")]),
        ]:
            with self.subTest(answered=answered):
                got = world.call(serve(lambda _, answered=answered: answered), "key")
                self.assertEqual((got.body, got.headers), (body, headers))

    def test_each_failure_is_its_case_of_the_variant(self) -> None:
        for failure, case in [
            (Invalid, "invalid"),
            (NotFound, "not-found"),
            (Conflict, "conflict"),
            (Failed, "failed"),
        ]:
            def answer(_: Request, failure=failure) -> None:
                raise failure("why")

            with self.subTest(case=case), self.assertRaises(Refused) as refused:
                world.call(serve(answer), "key")
            self.assertEqual((refused.exception.case, refused.exception.text), (case, "why"))
        self.assertEqual(world.logged, [])

    def test_another_exception_is_logged_and_goes_on_to_trap(self) -> None:
        def answer(_: Request) -> None:
            raise KeyError("gone")

        with self.assertRaises(KeyError):
            world.call(serve(answer), "key")
        [(level, context, message)] = world.logged
        self.assertEqual((level, context), (Level.ERROR, "handler"))
        self.assertRegex(message, r"^KeyError: .gone.\n(.*\n)*.*test_guest.py:\d+ in answer$")

    def test_what_is_no_reply_is_a_mistake_of_the_guest(self) -> None:
        with self.assertRaisesRegex(TypeError, "got dict"):
            world.call(serve(lambda _: {}), "key")

    def test_a_method_picks_its_function_and_another_is_invalid(self) -> None:
        handler = methods({"a": lambda _: "of a", "b": lambda _: "of b"})
        self.assertEqual(world.call(handler, "key", "b").body, b"of b")
        with self.assertRaises(Refused) as refused:
            world.call(handler, "key", 'c"')
        self.assertEqual(str(refused.exception), 'invalid: there is no method "c\\"": a, b')


class Requests(Case):
    def test_the_body_is_read_as_text_and_json(self) -> None:
        request = Request("key", "", [("x-a", "1"), ("x-a", "2")], '{"é": 1}'.encode())
        self.assertEqual(request.text(), '{"é": 1}')
        self.assertEqual(request.json(), {"é": 1})
        self.assertEqual(request.header("X-A"), "1")
        self.assertIsNone(request.header("x-b"))

    def test_a_body_that_is_neither_is_invalid(self) -> None:
        with self.assertRaisesRegex(Invalid, "UTF-8"):
            Request("key", "", [], b"\xff").text()
        with self.assertRaisesRegex(Invalid, "JSON"):
            Request("key", "", [], b"{").json()


class State(Case):
    def test_text_bytes_and_json_come_back_as_they_went(self) -> None:
        state.set("text", "é")
        state.set(b"\xff", b"\x00\xff")
        state.set_json("json", {"a": [1, None, "é"]})
        self.assertEqual(state.get_text("text"), "é")
        self.assertEqual(state.get(b"\xff"), b"\x00\xff")
        self.assertEqual(state.get_json("json"), {"a": [1, None, "é"]})
        self.assertIsNone(state.get("none"))
        self.assertIsNone(state.get_text("none"))
        self.assertEqual(state.get_json("none", 0), 0)
        state.delete("text")
        state.delete("text")
        self.assertIsNone(state.get("text"))

    def test_a_value_that_is_not_text_is_failed(self) -> None:
        state.set("key", b"\xff")
        with self.assertRaisesRegex(Failed, "is not text"):
            state.get_text("key")

    def test_a_scan_goes_over_all_pages_in_order(self) -> None:
        for number in range(2500):
            state.set(f"k{number:04}", str(number))
        state.set("j", "before")
        state.set("l", "after")
        rows = list(state.scan(prefix="k"))
        self.assertEqual([row.json() for row in rows], list(range(2500)))
        self.assertEqual([row.key_text() for row in state.scan(prefix="k", limit=1500)][-1], "k1499")
        self.assertEqual([row.key_text() for row in state.scan(start="k2499", end="l")], ["k2499"])
        self.assertEqual([row.key_text() for row in state.scan(start="k2499")], ["k2499", "l"])
        self.assertEqual([row.key_text() for row in state.scan(end="k0001")], ["j", "k0000"])
        self.assertEqual(list(state.scan(limit=0)), [])

    def test_a_prefix_of_the_highest_bytes_has_no_end(self) -> None:
        for key in [b"\xfe\xff", b"\xff", b"\xff\xff", b"\xff\xff\x01"]:
            state.set(key, b"")
        self.assertEqual([row.key for row in state.scan(prefix=b"\xff\xff")], [b"\xff\xff", b"\xff\xff\x01"])
        self.assertEqual([row.key for row in state.scan(prefix=b"\xfe\xff")], [b"\xfe\xff"])

    def test_a_scan_by_prefix_and_range_is_refused_at_once(self) -> None:
        with self.assertRaises(TypeError):
            state.scan(prefix="a", start="b")

    def test_a_write_that_is_not_taken_is_a_refusal(self) -> None:
        with self.assertRaisesRegex(Invalid, "the value has 8388609 bytes"):
            state.set("key", b"x" * ((8 << 20) + 1))
        with self.assertRaisesRegex(Invalid, "the key has 1025 bytes"):
            state.delete(b"k" * 1025)
        world.full = True
        with self.assertRaisesRegex(Failed, "no room"):
            state.set("key", "x")

    def test_what_a_failed_call_wrote_is_gone(self) -> None:
        def answer(request: Request) -> None:
            state.set(request.key, "new")
            raise Failed("after the write")

        state.set("key", "old")
        with self.assertRaises(Refused):
            world.call(serve(answer), "key")
        self.assertEqual(state.get_text("key"), "old")


class Timers(Case):
    def test_a_timer_calls_its_method_once_when_it_is_due(self) -> None:
        def hold(request: Request) -> None:
            state.set(request.key, request.body)
            timers.set("release", "release", after=600, body="over")

        def release(request: Request) -> str:
            state.delete(request.key)
            return f"{request.header('shardloom-from')}: {request.text()}"

        handler = methods({"hold": hold, "release": release})
        world.call(handler, "12A", "hold", "Ada")
        begun = world.now()
        self.assertEqual((world.advance(599.999), state.get("12A")), ([], b"Ada"))
        [ended] = world.advance(0.001)
        self.assertEqual((ended.body, state.get("12A")), (b"timer release: over", None))
        self.assertEqual((world.timers("12A"), world.advance(10_000)), ([], []))
        self.assertEqual(world.now(), begun + 10_600)

    def test_a_nightly_timer_keeps_its_hour_through_daylight_saving(self) -> None:
        def start(request: Request) -> None:
            timers.repeat("nightly", "report", every="1 day", first="2030-03-30 03:00", zone=request.text(), body="due")

        def report(request: Request) -> str:
            return f"{request.text()} {datetime.fromtimestamp(time.time(), timezone.utc):%m-%d %H:%M}"

        handler = methods({"start": start, "report": report})
        with self.assertRaisesRegex(TypeError, "three strings"):
            timers.repeat("nightly", "report", every=timedelta(days=1), first="03:00", zone="UTC")
        with self.assertRaisesRegex(Refused, "failed: .*Europe/Nowhere"):
            world.call(handler, "key", "start", "Europe/Nowhere")
        world.call(handler, "key", "start", "Europe/Berlin")
        ended = world.advance(90 * 24 * 3600)
        self.assertEqual([one.body for one in ended], [b"due 03-30 02:00", b"due 03-31 01:00"])

    def test_dates_are_numbers_of_seconds_timedeltas_or_aware_datetimes(self) -> None:
        now = world.now()
        date = datetime.fromtimestamp(now + 5, timezone(timedelta(hours=2)))
        for due, due_at, every in [
            ({"after": 1.5}, now + 1.5, None),
            ({"after": timedelta(minutes=1)}, now + 60, None),
            ({"at": now + 7}, now + 7, None),
            ({"at": date}, now + 5, None),
            ({"at": 0}, 0, None),
            ({"every": timedelta(milliseconds=100)}, now + 0.1, 0.1),
        ]:
            with self.subTest(due=due):
                world.call(serve(lambda _, due=due: timers.set("name", "method", **due)), "key")
                [timer] = world.timers("key")
                self.assertEqual((timer.due_at, timer.every), (due_at, every))

    def test_what_is_no_date_is_a_mistake_of_the_guest(self) -> None:
        wrong = [{}, {"after": 1, "every": 1}, {"after": -1}, {"at": datetime(2030, 1, 1)}, {"after": 1e300}]
        for due in wrong:
            with self.subTest(due=due), self.assertRaises((TypeError, ValueError)):
                world.call(serve(lambda _, due=due: timers.set("name", "method", **due)), "key")
        self.assertEqual(world.timers("key"), [])

    def test_each_key_has_its_own_timers_and_a_call_sees_what_it_has_set(self) -> None:
        def fill(numbers: range) -> None:
            for number in numbers:
                timers.set(f"{number:04}", "", after=1)

        def change(request: Request) -> Reply:
            fill(range(600, 1200))
            cancelled = [timers.cancel("0000"), timers.cancel("0000")]
            names = [timer.name for timer in timers.all()]
            return json_reply([cancelled, len(names), names[0], names[-1]])

        for key in ["a", "b"]:
            world.call(serve(lambda _: fill(range(600))), key)
            self.assertEqual(world.call(serve(change), key).body, b'[[true,false],1199,"0001","1199"]')
        self.assertEqual((len(world.timers("a")), world.timers("c")), (1199, []))

    def test_a_failed_call_sets_and_cancels_nothing(self) -> None:
        def fail(_: Request) -> None:
            timers.cancel("old")
            timers.set("new", "", after=1)
            raise Failed("after that")

        world.call(serve(lambda _: timers.set("old", "", after=1)), "key")
        with self.assertRaises(Refused):
            world.call(serve(fail), "key")
        self.assertEqual([timer.name for timer in world.timers("key")], ["old"])

    def test_a_refused_timer_is_set_aside_and_a_repeated_one_goes_on(self) -> None:
        def answer(request: Request) -> None:
            if request.method == "refuse":
                state.set("written", "")
                raise Conflict("as asked")
            timers.set("once", "refuse", after=1)
            timers.set("often", "refuse", every=2)

        begun = world.now()
        world.call(serve(answer), "key")
        self.assertEqual([str(ended) for ended in world.advance(5)], ["conflict: as asked"] * 3)
        self.assertEqual([timer.due_at for timer in world.timers("key")], [begun + 6, None])
        self.assertIsNone(state.get("written"))

    def test_timers_fire_in_order_and_may_set_themselves_again(self) -> None:
        def answer(request: Request) -> str:
            if request.method == "begin":
                timers.set("b", "chain", after=2, body="1")
                timers.set("a", "", every=1)
            elif request.method == "chain" and len(request.body) < 3:
                timers.set("b", "chain", after=2, body=request.body + b"1")
            return request.text()

        world.call(serve(answer), "key", "begin")
        self.assertEqual([ended.body for ended in world.advance(6)], [b"", b"", b"1", b"", b"", b"11", b"", b"", b"111"])
        self.assertEqual([timer.name for timer in world.timers("key")], ["a"])

    def test_a_timer_whose_call_traps_stays_as_it_was(self) -> None:
        def answer(request: Request) -> None:
            if request.method:
                raise KeyError("gone")
            timers.set("name", "trap", after=1)

        world.call(serve(answer), "key")
        before = world.timers("key")
        with self.assertRaises(KeyError):
            world.advance(1)
        self.assertEqual(world.timers("key"), before)

    def test_a_timer_that_is_not_taken_is_a_refusal(self) -> None:
        def refused(key: str = "key", name: str = "name", method: str = "", body: bytes = b"", **due: float) -> str:
            with self.assertRaises(Refused) as raised:
                world.call(serve(lambda _: timers.set(name, method, body=body, **(due or {"after": 1}))), key)
            return str(raised.exception)

        self.assertEqual(refused(key="k" * 513), "failed: the call's key is 513 bytes; timers require a key of at most 512 bytes")
        self.assertEqual(refused(key="a\0b"), "failed: the call's key contains a zero byte; timers do not support such keys")
        for name in ["", "é" * 128, "a\n", "\x80"]:
            self.assertRegex(refused(name=name), "^failed: a timer name must ")
        self.assertEqual(refused(every=0.099), "failed: a timer interval must be at least 100 ms, got 99 ms")
        self.assertEqual(refused(method="m" * 1025), "failed: the method of a timer must be at most 1024 bytes, got 1025")
        self.assertEqual(refused(body=b"x" * 49153), "invalid: the body is 49153 bytes; the limit for a timer is 49152")
        world.full = True
        self.assertEqual(refused(), "failed: this shard has no room for more keys")


class Clock(Case):
    def test_a_handler_sees_the_time_of_its_world_and_the_test_that_of_the_machine(self) -> None:
        def tell(_: Request) -> str:
            return f"{time.time():.0f} {datetime.now(timezone.utc):%F %T} {date.today().year}"

        world.advance(40 * 86400)
        self.assertEqual(world.call(serve(tell), "key").body, b"1896912000 2030-02-10 00:00:00 2030")
        self.assertNotEqual(round(time.time()), world.now())
        self.assertIsInstance(datetime.min, datetime)


class Erasure(Case):
    def test_nothing_is_erased_where_the_state_belongs_to_the_shard(self) -> None:
        with self.assertRaisesRegex(Refused, "state-scope object"):
            world.call(serve(lambda _: erasure.erase()), "key")


class Expiry(Case):
    def test_a_value_is_gone_after_its_time_unless_it_is_written_again(self) -> None:
        def write(_: Request) -> str | None:
            for key in ["gone", "good", "later"]:
                state.set(key, "1", expiry.after(1))
            state.set_json("json", [1], expiry.after(timedelta(seconds=1)))
            state.set("good", "2")
            state.set("later", "2", expiry.after(2))
            return state.get_text("gone")

        self.assertEqual(world.call(serve(write), "key").body, b"1")
        world.advance(0.999)
        self.assertEqual(world.rows, {b"gone": b"1", b"good": b"2", b"later": b"2", b"json": b"[1]"})
        world.advance(0.001)
        self.assertEqual([row.key_text() for row in state.scan()], ["good", "later"])
        world.advance(1000)
        self.assertEqual(world.rows, {b"good": b"2"})

    def test_a_timer_that_is_due_when_a_value_expires_finds_it_gone(self) -> None:
        def answer(request: Request) -> str | None:
            if request.method == "look":
                return state.get_text("key") or "gone"
            state.set("key", "here", expiry.after(2))
            timers.set("name", "look", every=1)
            return None

        world.call(serve(answer), "key")
        self.assertEqual([reply.body for reply in world.advance(2)], [b"here", b"gone"])

    def test_a_copy_of_a_value_that_expires_stays(self) -> None:
        state.set("key", "1", expiry.after(1))
        state.set("copy", state.get("key") or "")
        world.advance(1)
        self.assertEqual(world.rows, {b"copy": b"1"})

    def test_a_failed_call_changes_no_values_time(self) -> None:
        def fail(request: Request) -> None:
            state.set(request.key, "new")
            raise Failed("after the write")

        state.set("key", "old", expiry.after(1))
        with self.assertRaises(Refused):
            world.call(serve(fail), "key")
        self.assertEqual(state.get_text("key"), "old")
        world.advance(1)
        self.assertIsNone(state.get("key"))

    def test_one_that_is_not_taken_is_refused_as_any_other(self) -> None:
        time = expiry.after(1)
        with self.assertRaisesRegex(Invalid, "the value has 8388609 bytes"):
            state.set("key", b"x" * ((8 << 20) + 1), time)
        with self.assertRaisesRegex(Invalid, "the key has 1025 bytes"):
            state.set(b"k" * 1025, "", time)
        world.full = True
        with self.assertRaisesRegex(Failed, "no room"):
            state.set("key", "x", time)

    def test_what_is_no_time_is_a_mistake_of_the_guest(self) -> None:
        for wrong in [-1, 1e300, timedelta(seconds=-1)]:
            with self.subTest(wrong=wrong), self.assertRaisesRegex(ValueError, "out of range for a TTL"):
                expiry.after(wrong)
        with self.assertRaisesRegex(TypeError, r"with `expiry.after\(SECONDS\)`, got int"):
            state.set("key", "x", 600)  # type: ignore[arg-type]
        self.assertEqual(world.rows, {})


class Messages(Case):
    def test_messages_are_carried_out_in_order_and_those_for_others_stay(self) -> None:
        def pass_on(request: Request) -> str:
            if request.key == "a":
                messages.send("b", "first", b"\xff")
                messages.send("2030", "add", "1", workload="totals")
                messages.send("b", "second")
            elif request.method == "first":
                messages.send("c", "third", workload="test")
            return f"{request.key} {request.method} {request.header('shardloom-from')}"

        world.call(serve(pass_on), "a")
        sent = [(to.workload, to.key, to.method, to.body) for to in world.messages()]
        totals = ("totals", "2030", "add", b"1")
        self.assertEqual(sent, [("test", "b", "first", b"\xff"), totals, ("test", "b", "second", b"")])
        ended = ["b first message test a", "b second message test a", "c third message test b"]
        self.assertEqual([reply.body.decode() for reply in world.deliver()], ended)
        [left] = world.messages()
        self.assertEqual((left.workload, left.sender), ("totals", Sender("test", "a")))
        self.assertEqual(world.deliver(), [])

    def test_whoever_gets_a_message_knows_who_has_sent_it(self) -> None:
        senders = []

        def answer(request: Request) -> None:
            senders.append(request.sender)
            if request.method == "begin":
                messages.send("to", "")
                timers.set("name", "", after=1)

        for key in ["ada", "a b/ü%-", ""]:
            world.call(serve(answer), key, "begin")
            world.deliver()
            self.assertEqual(senders, [None, Sender("test", key)])
            world.advance(1)
            self.assertIsNone(senders[-1])
            senders.clear()
        told = Request("key", "", [("shardloom-from", "message w a%2D%C3%BC")], b"")
        self.assertEqual(told.sender, Sender("w", "a-ü"))

    def test_a_refused_call_sends_nothing_and_a_refused_message_does_not_come_again(self) -> None:
        def answer(request: Request) -> None:
            messages.send("to", "refuse")
            if request.method == "refuse":
                raise Conflict("as asked")

        with self.assertRaises(Refused):
            world.call(serve(answer), "key", "refuse")
        self.assertEqual(world.messages(), [])
        world.call(serve(answer), "key")
        self.assertEqual([str(ended) for ended in world.deliver()], ["conflict: as asked"])
        self.assertEqual((world.messages(), world.deliver()), ([], []))

    def test_a_message_whose_call_traps_stays_in_its_place(self) -> None:
        def answer(request: Request) -> None:
            messages.send("to", "trap", request.method)
            messages.send("to", "trap", "later")
            if request.method == "trap":
                raise KeyError("gone")

        world.call(serve(answer), "key")
        before = world.messages()
        with self.assertRaises(KeyError):
            world.deliver()
        self.assertEqual(world.messages(), before)

    def test_messages_without_end_are_a_failure_of_the_test(self) -> None:
        world.call(serve(lambda _: messages.send("key", "")), "key")
        with self.assertRaisesRegex(AssertionError, "10000 messages"):
            world.deliver()

    def test_a_message_that_is_not_taken_is_a_refusal(self) -> None:
        def refused(key: str = "key", to: str = "to", method: str = "", body: bytes = b"") -> str:
            with self.assertRaises(Refused) as raised:
                world.call(serve(lambda _: messages.send(to, method, body)), key)
            return str(raised.exception)

        for key, words in [("k" * 513, "is 513 bytes; messages require a key of at most 512"), ("a\0b", "contains a zero byte")]:
            self.assertRegex(refused(key=key), f"^failed: the call's key {words}")
            self.assertRegex(refused(to=key), f"^failed: the message's key {words}")
        self.assertEqual(refused(method="m" * 1025), "failed: the method of a message must be at most 1024 bytes, got 1025")
        self.assertRegex(refused(method="m", body=b"x" * (2**20 + 1)), '^invalid: the message "m" to .* 1048577 bytes; the limit is 1048576$')
        world.full = True
        self.assertEqual(refused(), "failed: this shard has no room for more keys")
        host = shardloom_messages.host
        no_grant = shardloom_messages.Err(host.MessageError_Refused("no grant"))
        with mock.patch.object(host, "send", side_effect=no_grant):
            self.assertEqual(refused(), "failed: no grant")


class Where(Case):
    def test_place_and_settings_are_the_hosts(self) -> None:
        world.config["greeting"] = "hello"
        self.assertEqual(shardloom_guest.config("greeting"), "hello")
        self.assertIsNone(shardloom_guest.config("none"))
        self.assertEqual(shardloom_guest.place().shard_count, 1024)

    def test_a_log_line_has_level_and_context(self) -> None:
        shardloom_guest.log.warn(json.dumps([1]), "here")
        self.assertEqual(world.logged, [(Level.WARN, "here", "[1]")])


if __name__ == "__main__":
    unittest.main()
