"""A class and a workflow on a real node, through the Python client."""

import json
import queue
import sys
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from datetime import datetime, timezone
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from importlib.util import find_spec
from pathlib import Path

# isort: off
import shardloom_testing  # noqa: F401 - other tests in this process need it before the SDK
import shared_node
from shardloom_componentize import HERE

CLASSES = Path(__file__).with_name("classes")
sys.path += [str(CLASSES), str(HERE.parent / "client-python")]

from job import Job  # noqa: E402
from room import Line, Room  # noqa: E402
from shardloom_client import BadCall, CallError, Client, Conflict, Invalid, subscribe, with_options  # noqa: E402
# isort: on

#: Seconds to wait for anything that should happen immediately.
DEADLINE_S = 60

resources = ExitStack()
client: Client
server_url: str


def setUpModule():
    global client, server_url
    if find_spec("websockets") is None:
        raise unittest.SkipTest("pip install websockets")
    unittest.addModuleCleanup(resources.close)
    server_url = f"http://{shared_node.address()}"
    client = resources.enter_context(Client(server_url))


def deploy(name, *flags):
    component = shared_node.build(CLASSES / f"{name}.py", name)
    shared_node.command("deploy", str(component), *flags)
    return component.read_bytes()


@contextmanager
def subscribed(query, *args):
    """Subscribes, and ends the subscription at the deadline."""
    with subscribe(query, *args) as updates:
        deadline = threading.Timer(DEADLINE_S, updates.close)
        deadline.start()
        try:
            yield updates
        finally:
            deadline.cancel()


def next_data(updates, topic):
    return next(update.data for update in updates if update.kind != "state" and update.topic == topic)


def next_message(connection):
    while (update := connection.receive(DEADLINE_S)).kind == "open":
        pass
    return update.data if update.kind == "message" else (update.code, update.reason)


class Class(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        deploy("room")

    def setUp(self):
        self.key = self.id()
        self.room = client.object(Room, "room", self.key)

    def test_resident_memory_never_shows_uncommitted_data(self):
        first = Line("one", datetime(2030, 1, 1, tzinfo=timezone.utc))
        self.assertEqual([self.room.say(first), self.room.say(line=Line("two"))], [1, 2])
        self.assertEqual(client.object(Room, "room", "other").say(Line("other")), 1)
        with self.assertRaises(Conflict):
            self.room.say(Line("fail"))
        self.assertEqual(self.room.say(Line("three")), 1)
        self.assertEqual(self.room.history(), [first, Line("two"), Line("three")])

    def test_rejections(self):
        untyped = client.object("room", self.key)
        with self.assertRaisesRegex(Invalid, r"argument line\.text: expected a string"):
            untyped.say({"text": 1})
        with self.assertRaisesRegex(Invalid, "no public method"):
            untyped.on_close()
        with self.assertRaises(CallError) as internal:
            untyped.forward("x")
        # The node rejected it, so the declared settings have arrived.
        self.assertEqual(internal.exception.executed, "no")

    def test_idempotency_key(self):
        say = with_options(self.room.say, idempotency_key="once")
        self.assertEqual([say(Line("a")), say(Line("a")), self.room.say(Line("a"))], [1, 1, 2])

    def test_timer_query_message_and_subscription(self):
        self.room.say(Line("skipped"))
        with subscribed(self.room.history, 1) as updates:
            self.assertEqual(next(updates).data, [])
            self.room.schedule("late")
            self.assertEqual(next_data(updates, "said"), Line("late after 1"))

    def test_calls_do_not_interleave_and_queries_do_not_wait(self):
        with subscribed(self.room.history) as updates, ThreadPoolExecutor() as threads:
            next(updates)
            slow = threads.submit(self.room.say_slowly, "slow")
            next_data(updates, "waiting")
            self.assertIn(len(self.room.history()), [0, 2])
            self.room.say(Line("next"))
            slow.result()
        self.assertEqual(
            [line.text for line in self.room.history()], ["slow started", "slow finished", "next"]
        )

    def test_sockets(self):
        self.room.say(Line("earlier"))
        with client.connect("room", self.key, params={"name": "ada"}) as ada:
            self.assertEqual(next_message(ada), "1")
            with client.connect("room", self.key, params={"name": "bob"}) as bob:
                self.assertEqual(next_message(bob), "1")
                for data in ["text", b"bytes"]:
                    bob.send(data)
                    self.assertEqual([next_message(ada), next_message(bob)], [data, data])
            self.assertEqual(next_message(ada), "bob left")
            ada.send("leave")
            self.assertEqual(next_message(ada), (4000, "bye"))


class Model(BaseHTTPRequestHandler):
    """Streams a reply. It stalls after the first chunk of a path's first request."""

    keys = {}
    disconnects = queue.Queue()
    resumed = threading.Event()
    stopping = threading.Event()

    def do_POST(self):
        """Returns the body's size. `/echo` returns the body as it arrives, and `/deaf` never reads it."""
        if self.path not in ("/echo", "/deaf"):
            return self.respond(str(sum(map(len, self.chunks()))).encode())
        self.send_response(200)
        self.end_headers()
        if self.path == "/deaf":
            return self.stopping.wait()
        return self.wfile.writelines(self.chunks())

    def chunks(self):
        """Yields the body, which must have a length or be chunked."""
        if self.headers["transfer-encoding"]:
            while length := int(self.rfile.readline(), 16):
                yield self.rfile.read(length + 2)[:-2]
            self.rfile.readline()
        else:
            length = int(self.headers["content-length"])
            for offset in range(0, length, 1 << 16):
                yield self.rfile.read(min(1 << 16, length - offset))

    def respond(self, body):
        self.send_response(200)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        if self.path.startswith("/bytes/"):
            return self.respond(bytes(int(self.path.removeprefix("/bytes/"))))
        if self.path == "/resume":
            self.resumed.set()
            return self.respond(b"")
        keys = self.keys.setdefault(self.path, [])
        keys.append(self.headers["idempotency-key"])
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"Hel")
        if self.path == "/paused":
            self.resumed.wait(DEADLINE_S)
            self.wfile.write(b"lo")
        elif len(keys) == 1:
            self.rfile.read(1)
            self.disconnects.put(self.path)
        else:
            self.wfile.write(b"lo")

    def log_message(self, *_):
        pass


class Server(ThreadingHTTPServer):
    request_queue_size = 128


class Workflow(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        model = resources.enter_context(Server(("127.0.0.1", 0), Model))
        threading.Thread(target=model.serve_forever).start()
        resources.callback(model.shutdown)
        resources.callback(Model.stopping.set)
        cls.url = f"http://127.0.0.1:{model.server_port}"
        deploy("job", "--grant", "http:127.0.0.1")

    def test_retry_after_a_timeout_then_sleep_and_signal(self):
        job = client.object(Job, "job", "retried")
        with subscribed(job.status) as updates:
            self.assertIsNone(next(updates).data)
            id = job.start(f"{self.url}/retried", timeout=3)["id"]
            while next_data(updates, "status")["status"] != "waiting":
                pass
            job.signal("suffix", "world")
            while "result" not in (status := next_data(updates, "status")):
                pass
        self.assertEqual((status["result"], job.rows()), ("Hello world", ["attempt 2", "cleaned"]))
        self.assertEqual(Model.keys["/retried"], [f"{id}:stream:0"] * 2)
        self.assertEqual(Model.disconnects.get(timeout=DEADLINE_S), "/retried")

    def test_cancel_interrupts_a_step(self):
        job = client.object(Job, "job", "cancelled", timeout=DEADLINE_S)
        with subscribed(job.status) as updates:
            next(updates)
            job.start(f"{self.url}/cancelled")
            self.assertEqual(next_data(updates, "token"), "Hel")
        self.assertEqual(job.status()["step"]["status"], "running")
        self.assertTrue(job.cancel("enough"))
        status = job.status()
        self.assertEqual((status["status"], status["error"], job.rows()), ("cancelled", "enough", []))
        self.assertEqual(Model.disconnects.get(timeout=DEADLINE_S), "/cancelled")

    def test_a_thousand_concurrent_requests_and_sleeps(self):
        self.assertEqual(client.object(Job, "job", "many").fan_out(f"{self.url}/bytes/2", 1000), 1000)

    def test_forwarded_response_stays_out_of_memory(self):
        size = 80 << 20
        self.assertEqual(
            client.object(Job, "job", "large").forward(f"{self.url}/bytes/{size}", self.url), size
        )

    def test_bytes_are_freed_during_a_call(self):
        # An instance has 64 MiB.
        job = client.object(Job, "job", "churn")
        for operation in ["store", "upload", "download", "async download"]:
            with self.subTest(operation):
                self.assertEqual(job.churn(self.url, operation, 70), 70_000_000)

    def test_server_that_responds_during_the_upload(self):
        # The size exceeds the buffers of both directions.
        job, size = client.object(Job, "job", "duplex", timeout=DEADLINE_S), 14_000_000
        for mode in ["blocking", "async", "forwarded"]:
            with self.subTest(mode):
                self.assertEqual(job.exchange(f"{self.url}/echo", size, mode), size)
                self.assertRegex(job.exchange(f"{self.url}/deaf", size, mode, 0.5), "^connection-.*timeout$")

    def test_stream_continues_after_a_cancelled_read(self):
        self.assertEqual(client.object(Job, "job", "paused").read_after_timeout(self.url), "Hello")

    def test_query_without_events_has_no_subscription(self):
        with (
            self.assertRaisesRegex(BadCall, r"@query\(events="),
            subscribed(client.object("job", "x").rows) as rows,
        ):
            next(rows)


class Sql(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.component = deploy("ledger")

    def setUp(self):
        self.ledger = client.object("ledger", self.id(), timeout=DEADLINE_S)

    def test_component_declares_its_migrations(self):
        # A section's name follows its length.
        sections = self.component.split(b"\x14shardloom-migrations")[1:]
        declared = [json.JSONDecoder().raw_decode(each.decode(errors="replace"))[0] for each in sections]
        script = (CLASSES / "migrations/1_entries.sql").read_text()
        self.assertEqual(declared, [[{"name": "1_entries.sql", "script": script}]])

    def test_rows_commit_with_the_call(self):
        self.assertEqual(self.ledger.entries(), [])
        self.assertEqual(self.ledger.add("tea"), 1)
        with self.assertRaises(Conflict):
            self.ledger.add("fail")
        self.assertEqual(self.ledger.entries(), [{"id": 1, "value": "tea"}])
        self.assertEqual(client.object("ledger", "other").entries(), [])

    def test_values_and_errors_cross_the_real_bindings(self):
        values = [None, -(1 << 63), (1 << 63) - 1, 0.1, "\0ü", b"", b"\xff", 3, "2030-01-02"]
        errors = ["OverflowError", "UnicodeEncodeError", "SQLITE_CONSTRAINT_PRIMARYKEY"]
        self.assertEqual(self.ledger.round_trip(), [*map(repr, values), *errors])

    def test_cursor_in_a_module_variable_expires(self):
        # A new instance has an empty cursor.
        results = {client.object("ledger", f"cursor {number}").reuse_cursor() for number in range(40)}
        self.assertEqual(results - {"[]"}, {"expired"})

    def test_parameters_and_rows_are_freed_during_a_call(self):
        # An instance has 64 MiB.
        self.assertEqual(self.ledger.churn(70), 140_000_000)
