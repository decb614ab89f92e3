"""`Client.object` without a class, against a scripted server. The handler SDK tests it on a node."""

import unittest
from dataclasses import dataclass

from shardloom_client import Client, subscribe, with_options
from test_client import DROP, Server, ok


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
