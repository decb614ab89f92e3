"""Bodies that come and go in parts, against a world in memory."""

import os
import tempfile
import unittest
from collections.abc import Iterator
from dataclasses import replace
from itertools import count
from pathlib import Path

from shardloom_testing import world

from shardloom_http import Bucket, HttpError, Request, Response, serve


class Streams(unittest.TestCase):
    def setUp(self) -> None:
        world.reset()

    def test_project_setting_ends_the_transaction_at_the_response(self) -> None:
        def body(_: Request) -> Iterator[bytes]:
            yield b"first"
            Bucket("").set("late", "")

        project = tempfile.TemporaryDirectory()
        self.addCleanup(project.cleanup)
        self.addCleanup(os.chdir, Path.cwd())
        os.chdir(project.name)
        self.assertEqual(world.request(serve(body), "GET", "/k").body, b"first")
        Path("shardloom.toml").write_text("[deploy]\nstream = true\n")
        with self.assertRaisesRegex(HttpError, "response"):
            world.request(serve(body), "GET", "/k")

    def test_a_body_passes_through_as_it_comes(self) -> None:
        steps: list[str] = []

        def upload() -> Iterator[bytes]:
            for part in [b"one", b"", b"two"]:
                steps.append(f"sent {part.decode()}")
                yield part

        def answer(request: Request) -> Iterator[bytes]:
            for part in request.parts():
                steps.append(f"got {part.decode()}")
                yield part.upper()

        echoed = world.request(serve(answer), "PUT", "/", body=upload(), stream=True)
        self.assertEqual((echoed.status, echoed.parts, echoed.body), (200, [b"ONE", b"TWO"], b"ONETWO"))
        self.assertEqual(steps, ["sent one", "got one", "sent ", "sent two", "got two"])

    def test_a_response_of_parts_has_its_status_and_headers_and_takes_text_as_well(self) -> None:
        parts: list[str | bytes] = ["é", b"\xff"]
        got = world.request(serve(lambda _: Response(iter(parts), 201, {"x-a": "1"})), "GET", "/")
        self.assertEqual((got.status, got.headers, got.parts), (201, [("x-a", "1")], ["é".encode(), b"\xff"]))
        self.assertEqual(world.request(serve(lambda _: iter(())), "GET", "/").parts, [])
        with self.assertRaisesRegex(TypeError, "expected str or bytes, got int"):
            world.request(serve(lambda _: Response(map(int, "1"))), "GET", "/")  # type: ignore[arg-type]

    def test_until_the_first_part_state_can_be_used_and_the_request_refused(self) -> None:
        kept = Bucket("kept")

        def answer(request: Request) -> Iterator[bytes]:
            kept.set("early", request.body)
            if not request.body:
                raise HttpError(500, "nothing came")
            yield b"begun"
            kept.set("late", request.body)

        refused = world.request(serve(answer), "PUT", "/", stream=True)
        self.assertEqual((refused.status, refused.text, list(kept.keys())), (500, "nothing came\n", []))
        with self.assertRaisesRegex(HttpError, "the response headers were sent"):
            world.request(serve(answer), "PUT", "/", body="x", stream=True)
        self.assertEqual(list(kept.keys()), ["early"])
        # Without a stream, the host takes the response whole, and the transaction ends with it.
        world.request(serve(answer), "PUT", "/", body="x")
        self.assertEqual(list(kept.keys()), ["early", "late"])

    def test_a_stream_without_end_stops_when_the_caller_hangs_up(self) -> None:
        endless = serve(lambda _: (f"data: {number}\n\n" for number in count()))
        events = world.request(endless, "GET", "/", stream=True, parts_max=2)
        self.assertEqual(events.text, "data: 0\n\ndata: 1\n\n")

    def test_a_body_is_read_whole_or_in_parts(self) -> None:
        def answer(request: Request) -> str:
            match request.path:
                case "/whole":
                    return f"{len(request.body)} {list(request.parts()) == [request.body]} {request.text()}"
                case "/replaced":
                    return replace(request, path="/other").text()
                case "/rest":
                    first = next(request.parts())
                    return f"{first!r} {list(request.parts())}"
                case _:
                    next(request.parts())
                    return request.text()

        def ask(path: str) -> str:
            return world.request(serve(answer), "PUT", path, body=[b"ab", b"c"]).text

        self.assertEqual([ask("/whole"), ask("/replaced"), ask("/rest")], ["3 True abc", "abc", "b'ab' [b'c']"])
        with self.assertRaisesRegex(RuntimeError, "after streaming it"):
            ask("/late")

    def test_a_request_that_a_test_makes_has_its_body(self) -> None:
        request = Request("PUT", "/", "", [], b"[1]")
        self.assertEqual((request.body, request.json(), list(request.parts())), (b"[1]", [1], [b"[1]"]))
        self.assertEqual(request, Request("PUT", "/", "", [], b"[1]"))
        with self.assertRaises(TypeError):
            Request("PUT", "/", "", [])


if __name__ == "__main__":
    unittest.main()
