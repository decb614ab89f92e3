"""Questions of both styles, on `shardloom test-host`."""

import json
import time
import unittest
from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar
from typing import Any

from shardloom_testing import Asked, Refused, world

import shardloom_http as http
from shardloom_guest import Asker, NotFound, Request, Sender, messages, methods, questions, serve, state
from shardloom_http import fetch
from shardloom_http import questions as http_questions

visitor: ContextVar[str] = ContextVar("visitor", default="nobody")


def outcome(module: Any, *question: str, **more: str) -> bytes | str:
    """The answer, or why there is none."""
    try:
        return module.ask(*question, **more)
    except module.AskError as error:
        return f"{error.code}: {error.words}"


def get(request: Request) -> bytes:
    if (value := state.get(request.key)) is None:
        raise NotFound("nothing is here")
    return value


def trap(*_: object) -> None:
    raise RuntimeError("as asked")


def change(request: Request) -> bytes:
    state.set(request.key, request.body)
    before = questions.ask(request.key, "get")
    messages.send(request.key, "put", before)
    return b"%b, %b, %d" % (before, get(request), time.time())


def insist(request: Request) -> None:
    state.set(request.key, "written")
    questions.ask("nobody", "get")


def visit(request: Request) -> bytes:
    token = visitor.set(request.key)
    try:
        return questions.ask("tea", "visitor")
    finally:
        visitor.reset(token)


Shop = methods(
    {
        "put": lambda request: state.set(request.key, request.body),
        "get": get,
        "who": lambda request: repr((request.key, request.asker, request.sender, request.body)),
        "trap": trap,
        "large": lambda request: bytes(int(request.body)),
        "onward": lambda _: outcome(questions, "tea", "get"),
        "try": lambda request: outcome(questions, *request.json()),
        "try-of": lambda request: outcome(questions, *request.json()[1:], workload=request.json()[0]),
        "change": change,
        "insist": insist,
        "visit": visit,
        "visitor": lambda _: visitor.get(),
    }
)


def tried(*question: str, method: str = "try") -> str:
    return world.call(Shop, "ada/ü b", method, json.dumps(question)).body.decode()


class OfShardHandlers(unittest.TestCase):
    def setUp(self) -> None:
        world.reset()

    def test_the_handler_answers_the_questions_to_its_own_workload_and_knows_who_asks(self) -> None:
        world.call(Shop, "tea", "put", "3")
        self.assertEqual([tried("tea", "get"), tried("test", "tea", "get", method="try-of")], ["3", "3"])
        self.assertEqual(tried("tea", "who", "a body"), repr(("tea", Asker("test", "ada/ü b"), None, b"a body")))

    def test_an_object_that_asks_itself_answers_as_it_was_and_its_call_goes_on(self) -> None:
        world.call(Shop, "tea", "put", "old")
        self.assertEqual(world.call(Shop, "tea", "change", "new").body, b"old, new, %d" % world.now())
        self.assertEqual(world.ask(Shop, "tea", "get").body, b"new")
        world.deliver()
        self.assertEqual(world.ask(Shop, "tea", "get").body, b"old")

    def test_a_question_has_nothing_of_the_context_of_its_call(self) -> None:
        self.assertEqual(world.call(Shop, "ada", "visit").body, b"nobody")

    def test_a_handler_tells_the_four_ways_in_which_there_is_no_answer(self) -> None:
        self.assertEqual(tried("tea", "get"), "declined: nothing is here")
        self.assertRegex(tried("tea", "get", "x" * 50_000), "^invalid: .")
        self.assertRegex(tried("tea", "onward"), "^refused: .")
        self.assertEqual(tried("tea", "trap"), "failed: as asked")
        self.assertRegex(tried("tea", "put", "3"), "^failed: .")
        self.assertEqual(len(world.rows), 0)
        self.assertEqual(len(tried("tea", "large", str(2**20))), 2**20)
        self.assertRegex(tried("tea", "large", str(2**20 + 1)), "^failed: the query reply is 1048577 bytes")

    def test_a_missing_answer_that_nobody_catches_refuses_the_call(self) -> None:
        with self.assertRaises(Refused) as refused:
            world.call(Shop, "ada", "insist")
        text = 'the query "get" failed (declined): nothing is here'
        self.assertEqual((refused.exception.case, refused.exception.text, len(world.rows)), ("failed", text, 0))

    def test_other_workloads_answer_what_the_test_says_and_the_test_sees_what_they_were_asked(self) -> None:
        world.answers_of("catalog", "tea", "price", "3")
        world.answers_of("catalog", "cup", "price", "too late", error="failed")
        self.assertEqual(tried("catalog", "tea", "price", "EUR", method="try-of"), "3")
        self.assertEqual(tried("catalog", "cup", "price", method="try-of"), "failed: too late")
        self.assertEqual(world.asked(), [Asked("catalog", "tea", "price", b"EUR"), Asked("catalog", "cup", "price", b"")])
        with self.assertRaisesRegex(ValueError, "one of invalid, refused"):
            world.answers_of("catalog", "tea", "price", error="not-found")

    def test_a_question_that_the_test_has_not_foreseen_fails_it_also_where_the_handler_catches_all(self) -> None:
        def careless(_: Request) -> None:
            state.set("a", "1")
            with suppress(Exception):
                questions.ask("tea", "price", workload="catalog")

        with self.assertRaisesRegex(AssertionError, r"world.answers_of\('catalog', 'tea', 'price', "):
            world.call(serve(careless), "ada")
        self.assertEqual(len(world.rows), 0)
        world.call(Shop, "tea", "put", "3")

    def test_a_question_of_the_test_is_answered_or_refused_and_may_neither_write_nor_ask(self) -> None:
        with self.assertRaisesRegex(Refused, "not-found"):
            world.ask(Shop, "tea", "get")
        with self.assertRaisesRegex(AssertionError, "tried to write"):
            world.ask(Shop, "tea", "put")
        self.assertEqual(len(world.rows), 0)
        self.assertRegex(world.ask(Shop, "ada", "onward").body, b"^declined: .")
        self.assertEqual(world.ask(serve(lambda request: request.header("x-a")), "ada", headers=[("x-a", "1")]).body, b"1")

    def test_a_request_tells_its_sender_its_asker_and_its_socket_apart(self) -> None:
        def who(request: Request | http.Request) -> str:
            return repr((request.sender, request.asker, request.socket))

        def application(environ: dict[str, Any], start: Callable[..., object]) -> list[bytes]:
            start("200 OK", [])
            return [repr(tuple(environ[f"shardloom.{name}"] for name in ["sender", "asker", "socket"])).encode()]

        for header, expected in [
            ("message w a%20b", (Sender("w", "a b"), None, None)),
            ("question w a%20b", (None, Asker("w", "a b"), None)),
            ("question", (None, Asker(None, None), None)),
            ("socket 1f", (None, None, "1f")),
            ("timer question", (None, None, None)),
            ("timer socket 1f", (None, None, None)),
        ]:
            headers = [("shardloom-from", header)]
            self.assertEqual(world.call(serve(who), "a", headers=headers).body.decode(), repr(expected))
            for handler in [http.serve(who), http.wsgi(application)]:
                self.assertEqual(world.request(handler, "GET", "/a", headers=headers).text, repr(expected))


kept = http.Bucket("kept")


def send(*_: object) -> str:
    try:
        return str(fetch.get("https://api.example.com/").status)
    except fetch.FetchError as error:
        return error.code


ROUTES: dict[str, Callable[[http.Request, str], Any]] = {
    "put": lambda request, key: kept.set(key, request.body),
    "get": lambda _, key: kept.get(key) or http.Response("nothing is here", 404),
    "who": lambda request, _: repr((request.method, request.query("x"), request.asker, request.body)),
    "status": lambda request, _: http.Response("so it is", int(request.body)),
    "trap": trap,
    "fetch": send,
    "fetch-twice": lambda *_: f"{http_questions.ask('tea', '/tea/fetch').decode()}, {send()}",
    "try": lambda request, _: outcome(http_questions, *request.json()),
    "insist": lambda *_: http_questions.ask("nobody", "/nobody/get"),
}
Site = http.serve(lambda request: ROUTES[request.segments[1]](request, request.segments[0]))


def requested(*question: str) -> str:
    return world.request(Site, "POST", "/ada/try", json.dumps(question)).text


class OfComponentsOfHttp(unittest.TestCase):
    def setUp(self) -> None:
        world.reset()

    def test_it_answers_its_own_questions_which_come_as_a_get(self) -> None:
        world.request(Site, "PUT", "/tea/put", "3")
        self.assertEqual(requested("tea", "/tea/get"), "3")
        self.assertEqual(requested("tea", "tea/who?x=1", "a body"), repr(("GET", "1", Asker("test", "ada"), b"a body")))

    def test_a_status_from_300_declines_a_question_and_one_from_500_a_trap_or_a_write_fails_it(self) -> None:
        for status, expected in [(299, "^so it is$"), (300, "^declined: so it is$"), (499, "^declined"), (500, "^failed: .*500")]:
            self.assertRegex(requested("tea", "/tea/status", str(status)), expected)
        self.assertEqual(requested("tea", "/tea/trap"), "failed: as asked")
        self.assertRegex(requested("tea", "/tea/put", "3"), "^failed: .")
        with self.assertRaisesRegex(AssertionError, "tried to write"):
            world.request(Site, "GET", "/tea/put", question=True)
        self.assertEqual(world.buckets.rows, {})

    def test_a_missing_answer_that_nobody_catches_is_a_response_of_500(self) -> None:
        response = world.request(Site, "POST", "/ada/insist")
        text = 'the query "/nobody/get" failed (declined): nothing is here\n'
        self.assertEqual((response.status, response.text), (500, text))

    def test_whoever_answers_sends_no_request_to_other_hosts(self) -> None:
        world.answers("https://api.example.com/")
        self.assertEqual(world.request(Site, "POST", "/ada/fetch-twice").text, "HTTP-request-denied, 200")
        self.assertEqual(len(world.fetched()), 1)


if __name__ == "__main__":
    unittest.main()
