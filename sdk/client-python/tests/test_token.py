"""The `token` option of calls, queries and feeds. `test_socket.py` covers WebSockets."""

import itertools

import test_client
from shardloom_client import BadCall, InDoubt
from test_feed import STATE, Scripted, ends, problem, take, words

UNAUTHENTICATED = problem(401, "unauthenticated", "no")


def counting_token():
    """Returns a token function that yields t1, t2 and so on."""
    numbers = itertools.count(1)
    return lambda: f"t{next(numbers)}"


def scripted_token(*tokens):
    """Returns a token function that yields these tokens. It raises for None, and after the last token."""
    remaining = iter(tokens)

    def token():
        if (value := next(remaining, None)) is None:
            raise ConnectionError("offline")
        return value

    return token


def tokens_of(server):
    return [request[1]["authorization"].removeprefix("Bearer ") for request in server.got]


class Tokens(Scripted):
    def serve_calls(self, *script):
        server = test_client.Server(*script)
        self.addCleanup(server.end)
        return server

    def test_each_attempt_gets_fresh_token_with_one_retry_after_401(self):
        server = self.serve(
            problem(503, "overloaded", "no", True), UNAUTHENTICATED, words(200), UNAUTHENTICATED
        )
        client = self.client(server, token=counting_token())
        self.assertEqual(client.ask("w", "k").tries, 3)
        self.assertRaisesRegex(BadCall, "unauthenticated", client.ask, "w", "k")
        self.assertEqual(tokens_of(server), ["t1", "t2", "t3", "t4", "t5"])

    def test_string_token_or_authorization_header_is_not_retried(self):
        server = self.serve(UNAUTHENTICATED)
        self.assertRaises(BadCall, self.client(server, token="fixed").ask, "w", "k")
        client = self.client(server, token=counting_token())
        self.assertRaises(BadCall, client.ask, "w", "k", headers={"Authorization": "Bearer own"})
        self.assertEqual(tokens_of(server), ["fixed", "own"])

    def test_call_in_doubt_keeps_its_token_until_rejected(self):
        lost, rejected = test_client.OWNER_LOST, test_client.problem(401, "unauthenticated", "no")
        server = self.serve_calls(lost, lost, rejected, test_client.ok())
        self.client(server, token=counting_token()).call("w", "k", idempotency_key="i")
        self.assertEqual(tokens_of(server), ["t1", "t1", "t1", "t2"])

    def test_failing_token_function_does_not_hide_doubt(self):
        server = self.serve_calls(test_client.OWNER_LOST, test_client.problem(401, "unauthenticated", "no"))
        client = self.client(server, token=scripted_token("t1"))
        self.assertRaisesRegex(InDoubt, "offline", client.call, "w", "k", idempotency_key="i")
        self.assertRaises(ConnectionError, client.call, "w", "k")

    def test_invalid_token_sends_nothing(self):
        server = self.serve(words(200))
        for token in ["", "secret\n", lambda: None]:
            self.assertRaisesRegex(
                ValueError, "^the token must", self.client(server, token=token).ask, "w", "k"
            )
        self.assertEqual(server.got, [])

    def test_feed_retries_one_401_per_working_connection(self):
        server = self.serve(UNAUTHENTICATED, ends(STATE), UNAUTHENTICATED, ends(STATE), UNAUTHENTICATED)
        feed = self.client(server, token=counting_token()).follow("w", "k")
        self.assertEqual(take(feed, 2), ["s", "s"])
        self.assertRaisesRegex(BadCall, "unauthenticated", next, feed)
        self.assertEqual(tokens_of(server), ["t1", "t2", "t3", "t4", "t5", "t6"])

    def test_feed_outlasts_token_function_that_fails_on_reconnect(self):
        server, breaks = self.serve(ends(STATE)), []
        client = self.client(server, token=scripted_token("t1", None, "t2"))
        take(client.follow("w", "k", on_break=lambda error: breaks.append(error.code)), 2)
        self.assertEqual((tokens_of(server), breaks), (["t1", "t2"], ["no-answer", "no-token"]))
        self.assertRaises(ConnectionError, next, client.follow("w", "k"))
