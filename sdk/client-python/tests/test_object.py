"""`Client.object` without a class, against a scripted server. The handler SDK tests it on a node."""

import socket
import threading
import unittest
from dataclasses import dataclass
from datetime import date
from unittest.mock import patch

from shardloom_client import Client, InDoubt, subscribe, with_options
from test_client import DROP, HANG, Server, ok, problem


@dataclass
class Line:
    text: str


class Objects(unittest.TestCase):
    def stub(self, *script):
        self.server = Server(*script)
        self.addCleanup(self.server.end)
        client = Client(self.server.url)
        self.addCleanup(client.close)
        return client.object("chat", "lobby")

    def test_arguments_and_results_are_json(self):
        room = self.stub(ok(b'{"count":1}'), ok(b""))
        self.assertEqual([room.say(Line("hi"), 2), room.clear()], [{"count": 1}, None])
        self.assertEqual(
            [(path, body) for path, _, body in self.server.got],
            [
                ("/v1/call/chat/lobby?method=say", b'[{"text":"hi"},2]'),
                ("/v1/call/chat/lobby?method=clear", b"[]"),
            ],
        )

    def test_retry_keeps_the_idempotency_key_and_each_call_gets_its_own(self):
        room = self.stub(DROP, ok(b"1"))
        room.add(1)
        room.add(1)
        with_options(room.add, idempotency_key="mine")(1)
        lost, retry, second, explicit = (headers["idempotency-key"] for _, headers, _ in self.server.got)
        self.assertEqual((retry, explicit), (lost, "mine"))
        self.assertNotEqual(second, lost)

    def test_default_timeout_is_left_to_the_node(self):
        room = self.stub(ok(b"1"), ok(b"1"), problem(504, "deadline-exceeded", "unknown", True))
        room.slow()
        with_options(room.slow, timeout=5)()
        with self.assertRaises(InDoubt):
            room.slow()
        sent = ["shardloom-timeout-ms" in headers for _, headers, _ in self.server.got]
        self.assertEqual(sent, [False, True, False])

    @patch("shardloom_client.TIMEOUT_S", 2)
    @patch.multiple("shardloom_liveness.LongCallWatch", INTERVAL_S=1.1, PROBE_TIMEOUT_S=1.1)
    def test_long_call_outlasts_the_client_timeout_and_is_still_retried(self):
        room = self.stub(HANG, ok(b"1"))
        probes = []

        def answer_probe(handler):
            probes.append(handler.path)
            handler.send_error(503)
            if len(probes) == 2:
                self.server.ended.set()

        self.server.http.RequestHandlerClass.do_GET = answer_probe
        self.assertEqual((room.slow(), probes), (1, ["/healthz"] * 2))

    @patch.multiple("shardloom_liveness.LongCallWatch", INTERVAL_S=0.05, PROBE_TIMEOUT_S=0.05)
    def test_call_leaves_a_node_that_hangs(self):
        self.stub(ok(b"1"))
        with socket.create_server(("127.0.0.1", 0)) as hung:
            # Ends the call if the client fails to, so that the test cannot hang.
            limit = threading.Timer(30, hung.close)
            limit.start()
            self.addCleanup(limit.cancel)
            with Client([f"http://127.0.0.1:{hung.getsockname()[1]}", self.server.url]) as client:
                self.assertEqual(client.object("chat", "lobby").count(), 1)
            self.assertTrue(limit.is_alive())

    def test_mistakes(self):
        room = self.stub(ok(b"plain text"))
        for mistake, message in [
            (lambda: room.say(text="hi"), "pass them by position"),
            (lambda: room.say(), "the reply is not JSON"),
            (lambda: subscribe([]), "without calling it"),
            (lambda: Client(self.server.url).object(Line, "chat", "lobby"), "subclass of Durable"),
        ]:
            with self.assertRaisesRegex(TypeError, message):
                mistake()

    def test_empty_idempotency_key_is_not_replaced(self):
        room = self.stub(ok(b"1"))
        with_options(room.add, idempotency_key="")(1)
        self.assertEqual([headers["idempotency-key"] for _, headers, _ in self.server.got], [""])

    def test_argument_that_is_not_json_is_named(self):
        room = self.stub(ok(b"1"))
        for value, name in [(date.min, "date"), (Line(b""), "bytes"), ([{1}], "set"), (Line, "type")]:
            with self.assertRaisesRegex(TypeError, f"of type {name},"):
                room.say(value)

    def test_text_that_cannot_be_sent_is_named(self):
        room = self.stub(ok(b"1"))
        headers = {"x-name": "日本"}
        with Client(self.server.url) as client:
            for mistake, message in [
                (with_options(room.say, idempotency_key="日本"), "idempotency_key has a character"),
                (lambda: client.ask("w", "k", headers=headers), "x-name"),
                (lambda: client.follow("w", "k", headers=headers), "x-name"),
                (lambda: client.connect("w", "k", headers=headers), "x-name"),
                (lambda: client.call("w", "k", headers={"é": ""}), "name that is not ASCII"),
                (lambda: client.call("w", "\ud83d"), "the key .* lone surrogate"),
            ]:
                with self.assertRaisesRegex(ValueError, message):
                    mistake()
            client.call("w", "日本", headers={"x-name": "é"})
