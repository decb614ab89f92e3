"""Node lists, hung nodes and the number of attempts, against scripted servers."""

import io
import json
import pickle
import socket
import time
import unittest
import uuid
from collections import UserString

from shardloom_client import BadCall, Client, InDoubt, Unavailable, with_options
from test_client import OVERLOADED, OWNER_LOST, Server, ok, problem, refusing


class ServerTestCase(unittest.TestCase):
    def serve(self, *script):
        server = Server(*script)
        handler_class = server.http.RequestHandlerClass
        handler_class.do_GET = handler_class.do_POST
        self.addCleanup(server.end)
        return server


class Failover(ServerTestCase):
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

    def test_retry_repeats_a_streamed_body(self):
        for body in [io.BytesIO(b"ab"), io.StringIO("ab"), iter([b"a", b"b"]), bytearray(b"ab")]:
            server = self.serve(OVERLOADED, ok())
            self.client(server.url).call("w", "k", body=body)
            self.assertEqual([content for _, _, content in server.got], [b"ab", b"ab"])

    def test_web_page_is_a_bad_answer_and_the_next_call_avoids_it(self):
        html = {"content-type": "text/html; charset=utf-8"}
        node = self.serve(ok(b"<html>", shardloom_node="n", **html))
        for status, headers in [(200, html), (404, html), (502, html)]:
            client = self.client(self.serve((status, headers, b"<html>")).url, node.url)
            with self.assertRaisesRegex(InDoubt, "bad-answer"):
                client.call("w", "k")
            self.assertEqual(client.call("w", "k").node, "n")
        self.assertEqual(self.client(self.serve(ok(**html)).url).call("w", "k").text, "ok")

    def test_bool_never_becomes_an_idempotency_key(self):
        server = self.serve(ok(b"1"))
        client = self.client(server.url)
        client.call("w", "k", idempotency_key=False)
        with_options(client.object("w", "k").add, idempotency_key=False)()
        with self.assertRaises(TypeError):
            client.call("w", "k", idempotency_key=True)
        self.assertEqual([len(headers.get("idempotency-key", "")) for _, headers, _ in server.got], [0, 32])

    def test_401_names_the_url(self):
        url = self.serve(problem(401, "unauthenticated", "no")).url
        with self.assertRaisesRegex(BadCall, url):
            self.client(url).call("w", "k")

    def test_stub_reports_its_generated_key_and_warns_of_a_key_header(self):
        server = self.serve(OWNER_LOST)
        stub = self.client(server.url, tries_max=1).object("w", "k", headers={"Idempotency-Key": "h"})
        with self.assertLogs("shardloom_client"), self.assertRaises(InDoubt) as caught:
            stub.add()
        self.assertEqual(caught.exception.idempotency_key, server.got[0][1]["idempotency-key"])

    def test_extreme_limits(self):
        server = self.serve(ok())
        client = self.client(server.url, refusing())
        for timeout in [0, -1]:
            self.assertEqual(client.call("w", "k", timeout=float("inf")).tries, 1)
            with self.assertRaises(Unavailable):
                client.call("w", "k", timeout=timeout)
        self.assertEqual(len(server.got), 2)
        with self.assertRaisesRegex(ValueError, "tries_max"):
            Client(server.url, tries_max=0)
