"""What handlers of both styles tell their followers, on `shardloom test-host`."""

import unittest
from collections.abc import Iterator
from typing import Any

from shardloom_testing import Refused, Told, world

import shardloom_http as http
from shardloom_guest import Conflict, Request, feed, serve
from shardloom_http import feed as http_feed


def tell(module: Any) -> None:
    module.publish("moved", "é4")
    module.hint("thinking", "")
    module.recheck("*")


class Telling(unittest.TestCase):
    def setUp(self) -> None:
        world.reset()

    def test_a_hint_is_told_at_once_and_the_rest_when_the_call_is_committed(self) -> None:
        world.call(serve(lambda _: tell(feed)), "b7")
        world.request(http.serve(lambda _: tell(http_feed)), "POST", "/b8")
        each = [("hint", "thinking", ""), ("event", "moved", "é4"), ("recheck", "*", "")]
        self.assertEqual(world.told(), [Told(key, *told) for key in ["b7", "b8"] for told in each])
        self.assertEqual(world.told(), [])

    def test_of_a_call_that_is_refused_only_the_hints_are_told(self) -> None:
        def refuse(_: Request) -> None:
            tell(feed)
            raise Conflict("too late")

        with self.assertRaisesRegex(Refused, "conflict"):
            world.call(serve(refuse), "b7")
        self.assertEqual(world.told(), [Told("b7", "hint", "thinking", "")])

    def test_what_is_not_told_refuses_the_call(self) -> None:
        for telling in [feed.publish, feed.hint]:
            with self.assertRaisesRegex(Refused, "^failed: .*topic"):
                world.call(serve(lambda _: telling("a b", "")), "b7")
            with self.assertRaisesRegex(Refused, "^invalid"):
                world.call(serve(lambda _: telling("moved", "x" * (5 << 20))), "b7")
            with self.assertRaisesRegex(Refused, "^failed: .*in a query"):
                world.ask(serve(lambda _: telling("moved", "")), "b7")
        self.assertEqual(world.request(http.serve(lambda _: http_feed.recheck("a,b")), "POST", "/b7").status, 500)
        self.assertEqual(world.told(), [])

    def test_nothing_is_told_once_a_response_has_begun(self) -> None:
        def answer(_: http.Request) -> Iterator[str]:
            yield "begun"
            http_feed.hint("thinking", "")

        with self.assertRaisesRegex(http.HttpError, "the response has started"):
            world.request(http.serve(answer), "POST", "/b7", stream=True)
        self.assertEqual(world.told(), [])

    def test_bytes_are_binary_events(self) -> None:
        world.call(serve(lambda _: feed.publish("moved", b"\xff\0")), "b7")
        world.request(http.serve(lambda _: http_feed.hint("thinking", bytearray())), "POST", "/b8")
        expected = [Told("b7", "binary-event", "moved", b"\xff\0"), Told("b8", "binary-hint", "thinking", b"")]
        self.assertEqual(world.told(), expected)
        with self.assertRaisesRegex(Refused, "^failed: .*topic"):
            world.call(serve(lambda _: feed.publish("a b", b"")), "b7")
        with self.assertRaisesRegex(TypeError, "expected str or bytes, got int"):
            world.call(serve(lambda _: feed.publish("moved", 3)), "b7")

    def test_frame_type_and_url_parameters(self) -> None:
        handler = serve(lambda request: repr([request.frame, *map(request.param, ["a b", "empty", "absent"])]))
        headers = [("shardloom-frame", "binary"), ("shardloom-params", "a+b=%C3%BC%26&a+b=2&empty")]
        self.assertEqual(world.call(handler, "k", headers=headers).body.decode(), "['binary', 'ü&', '', None]")
        self.assertEqual(world.call(handler, "k").body, b"[None, None, None, None]")


if __name__ == "__main__":
    unittest.main()
