"""Node lists, hung nodes and the number of attempts, against scripted servers."""

import json
import pickle
import socket
import time
import unittest
import uuid
from collections import UserString

from shardloom_client import Client, InDoubt, Unavailable
from test_client import OVERLOADED, OWNER_LOST, Server, ok, refusing


class Failover(unittest.TestCase):
    def serve(self, *script):
        server = Server(*script)
        handler_class = server.http.RequestHandlerClass
        handler_class.do_GET = handler_class.do_POST
        self.addCleanup(server.end)
        return server

    def hung(self):
        listener = socket.create_server(("127.0.0.1", 0))
        self.addCleanup(listener.close)
        return f"http://127.0.0.1:{listener.getsockname()[1]}"

    def client(self, *urls, **options):
        client = Client(urls, **options)
        self.addCleanup(client.close)
        return client

    def test_query_leaves_a_hung_node(self):
        self.assertEqual(self.client(self.hung(), self.serve(ok()).url).ask("w", "k").tries, 2)

    def test_idempotent_call_leaves_a_hung_node_in_every_round(self):
        client = self.client(self.hung(), self.serve(OVERLOADED, ok()).url)
        self.assertEqual(client.call("w", "k", idempotency_key="i").tries, 4)

    def test_call_waits_if_it_cannot_be_retried_elsewhere(self):
        for urls, key in [([self.hung(), refusing()], None), ([refusing(), self.hung()], "i")]:
            start = time.monotonic()
            with self.assertRaises(InDoubt) as caught:
                self.client(*urls).call("w", "k", idempotency_key=key, timeout=3)
            self.assertGreater(time.monotonic() - start, 2.9)
            self.assertLessEqual(caught.exception.tries, 2)

    def test_duplicate_urls_count_once(self):
        dead = refusing()
        client = self.client(dead, f"{dead}/", dead.upper(), self.serve(ok()).url)
        self.assertEqual(client.call("w", "k").tries, 2)

    def test_spaces_around_a_url_are_ignored(self):
        self.assertEqual(self.client(f" {self.serve(ok()).url} ").call("w", "k").text, "ok")

    def test_every_url_gets_an_attempt_by_default(self):
        live = self.serve(ok()).url
        dead = {refusing() for _ in range(12)}
        self.assertEqual(self.client(*dead, live).call("w", "k").tries, len(dead) + 1)
        with self.assertRaises(Unavailable):
            self.client(*dead, live, tries_max=8).call("w", "k")

    def test_discarded_reply_is_not_requested_again(self):
        status, headers, body = OWNER_LOST
        for detail, tries in [
            ("this call was already executed, but its reply is no longer stored: it was too large", 1),
            ("the call was executed, but its reply is lost: it was too large to store", 1),
            ("the call was executed, but this node cannot buffer its reply", 2),
        ]:
            server = self.serve((status, headers, json.dumps(json.loads(body) | {"detail": detail}).encode()))
            with self.assertRaises(InDoubt) as caught:
                self.client(server.url, tries_max=2).call("w", "k", idempotency_key="i")
            self.assertEqual(caught.exception.tries, tries)

    def test_next_call_avoids_a_node_that_did_not_respond(self):
        client = self.client(self.hung(), self.serve(ok()).url)
        with self.assertRaises(InDoubt):
            client.call("w", "k", timeout=0.2)
        self.assertEqual(client.call("w", "k").tries, 1)

    def test_errors_can_be_pickled(self):
        with self.assertRaises(Unavailable) as caught:
            self.client(self.serve(OVERLOADED).url, tries_max=2).call("w", "k")
        error = caught.exception
        copy = pickle.loads(pickle.dumps(error))
        self.assertEqual((type(copy), str(copy), vars(copy)), (type(error), str(error), vars(error)))

    def test_wrong_arguments_are_named(self):
        for name, value in [("key", 7), ("body", {"a": 1}), ("idempotency_key", uuid.uuid4())]:
            with self.assertRaisesRegex(TypeError, f"{name} must be a string"):
                self.client(refusing()).call("w", **{"key": "k", name: value})
        with self.assertRaisesRegex(ValueError, "as a list"):
            Client(f"{refusing()},{refusing()}")

    def test_header_can_be_a_lazy_string(self):
        reply = self.client(self.serve(ok()).url).call("w", "k", headers={"x-name": UserString("a")})
        self.assertEqual(reply.text, "ok")
