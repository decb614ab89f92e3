"""Shard handlers that send requests, sleep and await."""

import asyncio
import unittest
import urllib.request
from collections.abc import AsyncIterator
from functools import partial
from unittest import mock

# isort: off
from shardloom_testing import Refused, world

from shardloom_guest import Conflict, Request, aiofetch, fetch, questions, serve, state
# isort: on

URL = "https://api.example.com/x"


class Blocking(unittest.TestCase):
    def setUp(self) -> None:
        world.reset()

    def test_uncaught_error_rejects_the_call(self) -> None:
        def handle(_: Request) -> bytes:
            state.set("before", "1")
            return fetch.get(URL).body

        world.answers(URL, error="HTTP-request-denied")
        with self.assertRaisesRegex(Refused, "^failed: .*--grant http:api.example.com"):
            world.call(serve(handle), "k")
        self.assertEqual(world.rows, {})

    def test_call_accepts_headers_as_a_dict(self) -> None:
        headers = {"shardloom-from": "socket 1", "shardloom-frame": "text"}
        handler = serve(lambda request: f"{request.socket} {request.frame}")
        self.assertEqual(world.call(handler, "k", headers=headers).body, b"1 text")

    def test_urlopen_streams(self) -> None:
        def handle(_: Request) -> bytes:
            with urllib.request.urlopen(URL) as response:
                return response.readline()

        world.answers(URL, [b"on", b"e\n"], error="connection-terminated")
        self.assertEqual(world.call(serve(handle), "k").body, b"one\n")

    def test_response_is_closed_at_the_end_of_its_call(self) -> None:
        responses = []
        world.answers(URL, [b"one", b"two"])
        world.call(serve(lambda _: responses.append(fetch.get(URL, stream=True))), "k")
        with self.assertRaisesRegex(ValueError, "closed"):
            world.call(serve(lambda _: responses[0].body), "k")

    def test_nested_query_cannot_send_or_close_responses(self) -> None:
        def handle(request: Request) -> bytes:
            response = fetch.get(URL, stream=True)
            with self.assertRaisesRegex(questions.AskError, "HTTP-request-denied"):
                questions.ask("other", "")
            return response.body

        world.answers(URL, "one")
        self.assertEqual(world.call(serve(handle), "k").body, b"one")


class Slots(unittest.TestCase):
    def setUp(self) -> None:
        world.reset()
        world.answers(URL, "ok")

    def test_requests_wait_before_they_reach_the_host(self) -> None:
        async def handle(_: Request) -> str:
            streams = [asyncio.create_task(aiofetch.get(URL, stream=True)) for _ in range(300)]
            await asyncio.wait(streams[:63])
            self.assertEqual(len(world.fetched()), 63)
            # The tasks do not hold up a blocking request.
            self.assertEqual(fetch.get(URL).body, b"ok")
            # A task that is cancelled after it was woken passes its slot on.
            for stream in streams[:62]:
                stream.result().close()
            for stream in streams[63:125]:
                stream.cancel()
            return str(len([await (await stream).read() for stream in streams[125:]]))

        for _ in range(2):
            world.hosts.fetched.clear()
            self.assertEqual(world.call(serve(handle), "k").body, b"175")

    def test_failed_requests_free_their_slots(self) -> None:
        async def handle(_: Request) -> str:
            errors = await asyncio.gather(*(aiofetch.get(URL) for _ in range(200)), return_exceptions=True)
            return str({error.code for error in errors})

        world.answers(URL, error="connection-refused")
        self.assertEqual(world.call(serve(handle), "k").body, b"{'connection-refused'}")

    def test_unread_responses_are_reported(self) -> None:
        for handle in [
            lambda _: [fetch.get(URL, stream=True) for _ in range(65)],
            lambda _: self.gather(aiofetch.get(URL, stream=True) for _ in range(64)),
        ]:
            with mock.patch("shardloom_wasi_http.slots.STALL_S_MAX", 0.01):
                with self.assertRaisesRegex(
                    Refused, "connection-limit-reached.*close each streamed response"
                ):
                    world.call(serve(handle), "k")

    async def gather(self, requests) -> None:
        await asyncio.gather(*requests)


class Headers(unittest.TestCase):
    def sent(self, send) -> dict[str, str]:
        world.reset()
        world.answers(URL)
        world.call(serve(lambda _: send() and None), "k")
        return dict(world.fetched()[0].headers)

    def test_empty_post_has_a_length(self) -> None:
        for send in [
            lambda: fetch.post(URL),
            lambda: urllib.request.urlopen(urllib.request.Request(URL, method="PUT")),
        ]:
            self.assertEqual(self.sent(send)["content-length"], "0")
        self.assertNotIn("content-length", self.sent(lambda: fetch.get(URL)))

    def test_connection_headers_are_dropped_and_numbers_are_text(self) -> None:
        headers = self.sent(lambda: fetch.get(URL, headers={"Connection": "keep-alive", "x-count": 3}))
        self.assertEqual(headers, {"x-count": "3", "user-agent": "shardloom"})

    def test_error_names_the_header(self) -> None:
        for name, value in [("x-line", "a\nb"), ("x y", "1"), ("x-none", None)]:
            with self.assertRaisesRegex((ValueError, TypeError), name):
                self.sent(partial(fetch.get, URL, headers={"accept": "*/*", name: value}))


class Async(unittest.TestCase):
    def setUp(self) -> None:
        world.reset()

    def test_tasks_interleave(self) -> None:
        order = []

        async def sleep(seconds: float) -> None:
            await asyncio.sleep(seconds)
            order.append(seconds)

        async def handle(_: Request) -> str:
            await asyncio.gather(sleep(0.01), sleep(0))
            return await asyncio.to_thread(str, order)

        self.assertEqual(world.call(serve(handle), "k").body, b"[0, 0.01]")

    def test_both_bodies_stream(self) -> None:
        async def upload() -> AsyncIterator[str]:
            yield "a"
            await asyncio.sleep(0)
            yield "b"

        async def handle(_: Request) -> bytes:
            response = await asyncio.wait_for(aiofetch.put(URL, body=upload(), stream=True), 60)
            return b"|".join([chunk async for chunk in response])

        world.answers(URL, [b"one", b"two"])
        self.assertEqual(world.call(serve(handle), "k").body, b"one|two")
        self.assertEqual(world.fetched()[0].body, b"ab")

    def test_async_with_closes_a_stream_of_text_chunks(self) -> None:
        async def handle(_: Request) -> bytes:
            async with await aiofetch.get(URL, stream=True) as response:
                first = await anext(aiter(response))
            with self.assertRaisesRegex(ValueError, "closed"):
                await anext(aiter(response))
            return first

        world.answers(URL, ["é", "two"])
        self.assertEqual(world.call(serve(handle), "k").body, "é".encode())

    def test_failure_after_await_rolls_back(self) -> None:
        async def handle(_: Request) -> None:
            state.set("before", "1")
            await asyncio.sleep(0)
            raise Conflict("too late")

        with self.assertRaisesRegex(Refused, "^conflict"):
            world.call(serve(handle), "k")
        self.assertEqual(world.rows, {})

    def test_pending_task_is_cancelled_within_its_call(self) -> None:
        async def background() -> None:
            try:
                await asyncio.sleep(3600)
            except asyncio.CancelledError:
                state.set("task", "cancelled")
                raise

        async def handle(_: Request) -> None:
            asyncio.create_task(background())
            await asyncio.sleep(0)

        world.call(serve(handle), "k")
        self.assertEqual(world.rows, {b"task": b"cancelled"})

    def test_deadlock_is_an_error(self) -> None:
        with self.assertRaisesRegex(RuntimeError, "deadlock"):
            world.call(serve(lambda _: asyncio.Event().wait()), "k")

    def test_async_handler_queries_itself(self) -> None:
        async def handle(request: Request) -> bytes:
            await asyncio.sleep(0)
            return b"inner" if request.asker else questions.ask("other", "")

        self.assertEqual(world.call(serve(handle), "k").body, b"inner")
