"""Classes on the test host: transactions, reachability, timers, events, sockets and residency."""

import asyncio
import json
import unittest
from dataclasses import dataclass
from datetime import timedelta

# isort: off
from shardloom_testing import Refused, world

from shardloom_guest import Conflict, Durable, Event, Invalid, Socket, call, fetch, internal, query, serve
from shardloom_guest.classes.dispatch import Dispatcher
# isort: on

URL = "https://api.example.com/x"
LEAKED = []


@dataclass
class Entry:
    amount: int
    note: str = ""


class Mail(Durable):
    @call
    def deliver(self, entry: Entry, urgent: bool = False, copies: int = 1) -> None: ...

    @query
    def unread(self) -> list[Entry]: ...


class Account(Durable):
    added = Event[Entry]()
    progress = Event[float]("in-progress")

    def authorize(self, method: str) -> bool:
        if method == "audit":
            self.state.set("audited", True)
        return self.caller != "jwt:eve"

    @call
    def add(self, entry: Entry) -> int:
        self.state.set("balance", self.balance() + entry.amount)
        self.added.publish(entry)
        return self.balance()

    @query(events=[added, progress])
    def balance(self, factor: int = 1) -> int:
        return self.state.get("balance", 0) * factor

    @call
    async def change_everything(self, failure: str | None) -> int:
        self.add(Entry(1))
        self.timer("later", after="1m").credit(10)
        await asyncio.sleep(0)
        self.send(Account, "bob").credit(100)
        self.sockets.broadcast("changed")
        self.progress.hint(0.5)
        await asyncio.sleep(0)
        if failure:
            raise Conflict("no") if failure == "reject" else KeyError("bug")
        return self.query(Account, self.key).balance()

    @internal
    def credit(self, amount: int) -> None:
        if amount < 0:
            raise Invalid("negative")
        self.state.set("sender", self.sender and self.sender.key)
        self.add(Entry(amount))

    @call(interrupts=True)
    def stop(self, code: int) -> None:
        self.state.set("balance", code)

    @call
    def audit(self) -> None: ...

    def helper(self) -> None: ...

    def on_connect(self, socket: Socket) -> None: ...


class Script(Durable):
    """Runs the function that a test has set."""

    ACTION = None

    @call
    def act(self):
        return Script.ACTION(self)

    @query
    def look(self):
        return Script.ACTION(self)

    @call
    async def wait(self, value: int) -> int:
        await asyncio.sleep(0)
        return value

    @internal
    def count(self, by: int = 1) -> None:
        self.state.set("count", self.state.get("count", 0) + by)


def act(action, key="k", method="act"):
    Script.ACTION = action
    return getattr(world.object(Script, key), method)()


class Base(unittest.TestCase):
    def setUp(self):
        world.reset()
        LEAKED.clear()


class Transactions(Base):
    def test_everything_commits_together_across_await(self):
        ada = world.object(Account, "ada")
        socket = world.connect(ada)
        # A query during the call sees the state before it.
        self.assertEqual(ada.change_everything(None), 0)
        self.assertEqual((world.events(ada.added), socket.received()), ([Entry(1)], ["changed"]))
        world.deliver()
        self.assertEqual(world.rows[b"sender"], b'"ada"')
        world.advance(60)
        self.assertEqual((ada.balance(), world.object(Account, "bob").balance()), (11, 100))
        self.assertEqual(world.events(ada.added), [Entry(10)])

    def test_failure_after_await_commits_nothing(self):
        ada = world.object(Account, "ada")
        socket = world.connect(ada)
        for failure, error in [("reject", Refused), ("bug", KeyError)]:
            with self.assertRaises(error):
                ada.change_everything(failure)
            self.assertEqual((ada.balance(), world.timers("ada"), world.messages()), (0, [], []))
            self.assertEqual((world.events(ada.added), socket.received()), ([], []))
            self.assertEqual(world.hints(ada.progress), [0.5])

    def test_failure_makes_a_timer_a_dead_letter(self):
        class Debit(Account):
            @call
            def schedule(self) -> None:
                self.timer("debit", after=timedelta(seconds=1)).credit(-1)

        world.object(Debit, "ada").schedule()
        [outcome] = world.advance(3600)
        self.assertEqual((outcome.case, world.timers("ada")[0].due_at), ("invalid", None))

    def test_other_error_leaves_a_timer_to_be_retried(self):
        act(lambda self: self.timer("t", after=1).act())
        Script.ACTION = lambda _: 1 / 0
        with self.assertRaises(ZeroDivisionError):
            world.advance(1)
        Script.ACTION = lambda self: self.count()
        world.advance(60)
        self.assertEqual(world.rows, {b"count": b"1"})

    def test_missing_await_is_an_error(self):
        self.assertEqual(act(lambda self: self.wait(3)), 3)
        with self.assertRaisesRegex(TypeError, "Script.wait is async and was called without `await`"):
            act(lambda self: [self.wait(3)] and None)


class Reachability(Base):
    def setUp(self):
        super().setUp()
        self.handler = serve(Dispatcher(Account))

    def test_clients_reach_only_calls_and_queries(self):
        for method in ["credit", "helper", "on_connect", "authorize", "__init__", "erase", "added", ""]:
            with (
                self.subTest(method),
                self.assertRaisesRegex(Refused, "^invalid: .*no public method") as caught,
            ):
                world.call(self.handler, "ada", method, "[1]")
            self.assertNotIn("credit", caught.exception.text.partition("public:")[2])

    def test_only_timers_and_messages_reach_internal_methods(self):
        for source in ["timer t", "message bank bob"]:
            world.call(
                self.handler, "ada", "credit", "1", {"shardloom-from": source, "shardloom-caller": "jwt:eve"}
            )
        for source in ["question bank bob", "question", "socket 1"]:
            with self.assertRaisesRegex(Refused, "no public method"):
                world.call(self.handler, "ada", "credit", "1", {"shardloom-from": source})
        self.assertEqual(world.rows[b"balance"], b"2")

    def test_authorize_guards_calls_queries_and_sockets(self):
        eve = world.object(Account, "ada", caller="jwt:eve")
        for attempt in [
            lambda: eve.add(Entry(1)),
            eve.balance,
            lambda: eve.stop(1),
            lambda: world.connect(eve),
        ]:
            with self.assertRaisesRegex(Refused, "^failed: not authorized"):
                attempt()
        with self.assertRaisesRegex(RuntimeError, "not allowed in authorize"):
            eve.audit()

    def test_subscription_without_a_method_explains_a_failed_handshake(self):
        feed = {"accept": "text/event-stream"}
        with self.assertRaisesRegex(Refused, "^failed: not authorized to connect"):
            world.ask(self.handler, "ada", "", {**feed, "shardloom-caller": "jwt:eve"})
        self.assertEqual(world.ask(self.handler, "ada", "", feed).headers, [("shardloom-feed", "$socket")])
        with self.assertRaisesRegex(Refused, "no public method"):
            world.ask(self.handler, "ada")

    def test_interrupt_check_validates_without_running(self):
        check = {"shardloom-interrupt": "check"}
        world.call(self.handler, "ada", "stop", "7", check)
        self.assertEqual(world.rows, {})
        with self.assertRaisesRegex(Refused, "expected an integer"):
            world.call(self.handler, "ada", "stop", '"7"', check)
        with self.assertRaisesRegex(Refused, "not authorized"):
            world.call(self.handler, "ada", "stop", "7", {**check, "shardloom-caller": "jwt:eve"})

    def test_wire_format(self):
        reply = world.call(self.handler, "ada", "add", '{"amount": 2}')
        self.assertEqual((reply.body, reply.headers), (b"2", [("content-type", "application/json")]))
        reply = world.ask(self.handler, "ada", "balance", {"shardloom-params": "args=%5B3%5D"})
        self.assertEqual((reply.body, dict(reply.headers)["shardloom-feed"]), (b"6", "added,in-progress"))
        self.assertEqual(world.call(self.handler, "ada", "stop", "[0]").body, b"")
        self.assertEqual(world.told()[0].data, '{"amount":2,"note":""}')
        with self.assertRaisesRegex(Refused, "stop is not a query"):
            world.ask(self.handler, "ada", "stop")


class Isolation(Base):
    def test_self_is_revoked_when_the_call_ends(self):
        act(
            lambda self: LEAKED.extend([self, self.state, self.timer("t", after=1), self.state.keys()]), "ada"
        )
        ada, state, timer, keys = LEAKED
        for use in [
            lambda _: ada.state.set("stolen", 1),
            lambda _: state.get("secret"),
            lambda _: timer.count(),
            lambda _: ada.send(Script, "x").count(),
            lambda _: ada.sockets.list(),
            lambda _: ada.erase(),
            lambda _: ada.caller,
        ]:
            for key in ["bob", "ada"]:
                with self.assertRaisesRegex(RuntimeError, "after its call ended"):
                    act(use, key)
        with self.assertRaisesRegex(RuntimeError, "after its call ended"):
            act(lambda _: next(keys), "bob")

    def test_pending_task_does_not_resume_in_another_call(self):
        async def late(self):
            await asyncio.sleep(0.001)
            self.state.set("late", 1)

        async def start(self):
            LEAKED.append(asyncio.create_task(late(self)))

        act(start, "ada")
        act(lambda _: asyncio.sleep(0.01), "bob")
        self.assertEqual((LEAKED[0].cancelled(), world.rows), (True, {}))

    def test_query_cannot_write_or_wait(self):
        world.answers(URL, "slow")
        for action, message in [
            (lambda self: self.state.set("a", 1), "state.set is not allowed in the query look"),
            (lambda _: fetch.get(URL), "a query cannot send HTTP requests"),
            (lambda self: self.wait(1), "cannot wait"),
        ]:
            with self.assertRaisesRegex((RuntimeError, TypeError), message):
                act(action, method="look")
        self.assertEqual(act(lambda _: fetch.get(URL).text()), "slow")


class Members(Base):
    def test_state_ranges_types_and_ttl(self):
        def fill(self):
            for key in ["$5", "a/1", "a/2", "a/é", "b"]:
                self.state.set(key, Entry(len(key)))
            self.state.set_bytes("raw", b"\xff", ttl="1m")

        act(fill)
        self.assertEqual(act(lambda self: list(self.state.keys())), ["$5", "a/1", "a/2", "a/é", "b", "raw"])
        self.assertEqual(act(lambda self: list(self.state.keys("a/", start="a/2"))), ["a/2", "a/é"])
        self.assertEqual(act(lambda self: list(self.state.keys(start="a", end="b", limit=1))), ["a/1"])
        self.assertEqual(act(lambda self: list(self.state.keys("a/", reverse=True, limit=2))), ["a/é", "a/2"])
        act(lambda self: LEAKED.extend([*self.state.items("b", type=Entry), self.state.get("b", Entry(0))]))
        self.assertEqual(LEAKED, [("b", Entry(1)), Entry(1)])
        with self.assertRaisesRegex(TypeError, "the stored value 'raw' is not JSON"):
            act(lambda self: self.state.get("raw"))
        world.advance(60)
        self.assertFalse(act(lambda self: "raw" in self.state))

    def test_timers(self):
        def schedule(self):
            self.timer("once", at=world.now() + 5).count(by=100)
            self.timer("repeat", every="1h").count()
            self.timer("nightly", every="1 day", first="03:00", zone="UTC").count(10)

        act(schedule)
        world.advance(3 * 3600)
        self.assertEqual(world.rows[b"count"], b"113")
        self.assertEqual(
            act(lambda self: [self.cancel_timer("repeat"), self.cancel_timer("once")]), [True, False]
        )
        self.assertEqual(act(lambda self: [timer.name for timer in self.timers()]), ["nightly"])

    def test_other_workloads(self):
        world.answers_of("mail", "ada", "unread", '[{"amount": 1}]')

        def use_mail(self):
            self.send(Mail, "mail", "ada").deliver(Entry(1), copies=2)
            self.send("mail", "ada").anything(1, "two")
            LEAKED.extend([self.query(Mail, "mail", "ada").unread(), self.query("mail", "ada").unread()])

        act(use_mail)
        self.assertEqual(LEAKED, [[Entry(1)], [{"amount": 1}]])
        sent = [(message.workload, message.method, json.loads(message.body)) for message in world.messages()]
        self.assertEqual(
            sent,
            [("mail", "deliver", [{"amount": 1, "note": ""}, False, 2]), ("mail", "anything", [1, "two"])],
        )

    def test_mistakes_fail_in_the_sending_call(self):
        for action, message in [
            (lambda self: self.timer("t", after=1).count("one"), "argument by: expected an integer"),
            (lambda self: self.timer("t", after=1).missing(), 'no public method "missing"'),
            (lambda self: self.timer("t", after="soon").count(), "must be a duration"),
            (lambda self: self.send(Mail, "ada"), r"\(CLASS, WORKLOAD, KEY\)"),
            (lambda self: self.query(Script, "k").act(), "is not a @query"),
            (lambda self: self.state.set("a", object()), "the value for 'a' is not JSON"),
            (lambda self: self.state.set("a", b""), "use state.set_bytes"),
            (lambda self: setattr(self.state, "count", 1), "would not be stored"),
            (lambda self: setattr(self, "state", 1), "is reserved"),
            (lambda self: float("nan"), "the result of act is not JSON"),
            (lambda self: Script().key, "use world.object"),
        ]:
            with self.subTest(message), self.assertRaisesRegex(Exception, message):
                act(action)


class Room(Durable):
    def on_connect(self, socket: Socket) -> object:
        socket.data = {"name": socket.params["name"], "sent": 0}
        self.sockets.broadcast(f"{socket.data['name']} joined")
        if socket.data["name"] == "eve":
            raise Invalid("banned")
        return {"online": len(self.sockets.list())}

    async def on_message(self, socket: Socket, data: str | bytes) -> object:
        socket.data["sent"] += 1
        self.sockets.broadcast(data, exclude=socket)
        if data == "fail":
            raise Conflict("failed on request")
        return b"" if data == b"ping" else None

    def on_close(self, socket: Socket) -> None:
        self.state.set("closed", [*self.closed(), socket.data])

    @call
    def kick(self, id: str) -> None:
        socket = self.sockets.get(id)
        socket.send("bye")
        socket.close(4000, "kicked")
        socket.send("too late")

    @query
    def closed(self) -> list[dict]:
        return self.state.get("closed", [])


class Sockets(Base):
    def setUp(self):
        super().setUp()
        self.room = world.object(Room, "lobby")
        self.ada, self.bob = (world.connect(self.room, {"name": name}) for name in ["ada é", "bob"])

    def test_connect_result_then_frames_in_order_with_their_type(self):
        for data in ["text", b"text", b"\xff", b"ping"]:
            self.bob.send(data)
        self.assertEqual(
            self.ada.received(),
            ['{"online":1}', "ada é joined", "bob joined", "text", b"text", b"\xff", b"ping"],
        )
        self.assertEqual(self.bob.received(), ['{"online":2}', "bob joined", b""])

    def test_rejected_connect_sends_nothing_and_has_no_close(self):
        self.ada.received()
        with self.assertRaisesRegex(Refused, "banned"):
            world.connect(self.room, {"name": "eve"})
        self.assertEqual((self.ada.received(), self.room.closed()), ([], []))

    def test_failed_hook_closes_the_socket(self):
        self.ada.received()
        self.bob.send("one")
        with self.assertRaises(Refused):
            self.bob.send("fail")
        self.assertEqual((self.bob.close_code, self.ada.received()), (1008, ["one"]))
        self.assertEqual(self.room.closed(), [{"name": "bob", "sent": 1}])

    def test_close_hook_runs_once(self):
        self.room.kick(self.bob.id)
        self.assertEqual(
            (self.bob.received()[-1], self.bob.close_code, self.bob.close_reason), ("bye", 4000, "kicked")
        )
        for socket in [self.bob, self.ada, self.ada]:
            socket.close()
        self.assertEqual([data["name"] for data in self.room.closed()], ["bob", "ada é"])

    def test_class_without_hooks_rejects_sockets(self):
        with self.assertRaisesRegex(Refused, "does not accept WebSockets"):
            world.connect(world.object(Script, "k"))


class Document(Durable, resident=True):
    def __init__(self):
        self.saved_state = self.state
        self.words = self.state.get("words", [])
        self.calls = 0

    @call
    def append(self, word: str) -> tuple[list[str], int]:
        self.calls += 1
        self.words.append(word)
        self.saved_state.set("words", self.words)
        if word == "fail":
            raise Invalid("no")
        if word == "erase":
            self.erase()
        return self.words, self.calls

    @call
    def private(self) -> None: ...

    def authorize(self, method: str) -> bool:
        return method != "private"

    @query
    def calls_seen(self) -> int:
        return self.calls


class Residency(Base):
    def test_fields_last_between_calls_of_one_object(self):
        ada, bob = world.object(Document, "ada"), world.object(Document, "bob")
        ada.append("a")
        self.assertEqual(bob.append("b"), (["b"], 1))
        self.assertEqual(ada.append("c"), (["a", "c"], 2))
        self.assertEqual(ada.calls_seen(), 0)

    def test_denied_call_keeps_the_fields(self):
        ada = world.object(Document, "ada")
        ada.append("a")
        with self.assertRaisesRegex(Refused, "not authorized"):
            ada.private()
        self.assertEqual(ada.append("b"), (["a", "b"], 2))

    def test_memory_is_dropped_after_a_failure_eviction_or_erasure(self):
        ada = world.object(Document, "ada")
        ada.append("a")
        with self.assertRaises(Refused):
            ada.append("fail")
        self.assertEqual(ada.append("b"), (["a", "b"], 1))
        world.evict(ada)
        self.assertEqual(ada.append("c"), (["a", "b", "c"], 1))
        ada.append("erase")
        self.assertEqual(ada.append("d"), (["d"], 1))

    def test_fields_are_not_kept_without_the_header(self):
        handler = serve(Dispatcher(Document))
        world.call(handler, "ada", "append", '"a"')
        self.assertEqual(world.call(handler, "ada", "append", '"b"').body, b'[["a","b"],1]')
