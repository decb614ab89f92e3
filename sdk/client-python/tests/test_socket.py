"""WebSockets, against scripted servers. These tests need the package `websockets`."""

import asyncio
import contextlib
import json
import os
import queue
import subprocess
import sys
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from shardloom_client import BadCall, Client, Conflict, Failed, GuestFault, InDoubt, SocketUpdate, Unavailable
from test_client import refusing
from test_token import counting_token
from websockets.asyncio.server import serve
from websockets.exceptions import ConnectionClosed

#: The deadline for each condition.
WAIT_S_MAX = 30.0
MEGABYTE = bytes(1 << 20)


async def echo(peer):
    async for message in peer:
        await peer.send(message)


async def greet(peer):
    await peer.send("state")
    await peer.wait_closed()


async def ignore(peer):
    peer.transport.pause_reading()
    await peer.wait_closed()


async def break_on_message(peer):
    await peer.recv()
    peer.transport.abort()


def close_with(code, reason=""):
    return lambda peer: peer.close(code, reason)


class Server:
    """Serves each handshake with the next step of the script, and repeats the last step.

    A step is a status and an error code, or a coroutine function that receives the accepted WebSocket.
    """

    def __init__(self, *script):
        self.requests = []
        self._script, self._steps = list(script), {}
        started = queue.Queue()
        self._thread = threading.Thread(target=asyncio.run, args=[self._run(started)])
        self._thread.start()
        self.url, self._stop = started.get(timeout=WAIT_S_MAX)

    async def _run(self, started):
        loop, stopped = asyncio.get_running_loop(), asyncio.Event()
        options = {"process_request": self._check, "max_size": None, "max_queue": 1, "ping_interval": None}
        async with serve(self._handle, "127.0.0.1", 0, **options) as server:
            url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
            started.put((url, lambda: loop.call_soon_threadsafe(stopped.set)))
            await stopped.wait()
            for peer in self._steps:
                peer.transport.abort()

    def _check(self, peer, request):
        self.requests.append(request)
        step = self._script.pop(0) if len(self._script) > 1 else self._script[0]
        if callable(step):
            self._steps[peer] = step
            return None
        status, code = step
        problem = {"code": code, "executed": "no", "retryable": status == 503, "detail": "why"}
        response = peer.respond(status, json.dumps(problem))
        del response.headers["content-type"]
        response.headers.update({"content-type": "application/problem+json", "location": "/elsewhere"})
        return response

    async def _handle(self, peer):
        with contextlib.suppress(ConnectionClosed):
            await self._steps[peer](peer)

    def tokens(self):
        return [request.headers["authorization"].removeprefix("Bearer ") for request in self.requests]

    def stop(self):
        self._stop()
        self._thread.join()


def take(socket, count):
    return [socket.receive(WAIT_S_MAX) for _ in range(count)]


def kinds(socket, count):
    return [update.kind for update in take(socket, count)]


def run_program(source):
    options = {"cwd": Path(__file__).parent.parent, "capture_output": True, "text": True}
    return subprocess.run([sys.executable, "-B", "-c", source], timeout=WAIT_S_MAX, **options)


class Sockets(unittest.TestCase):
    def serve(self, *script):
        server = Server(*script)
        self.addCleanup(server.stop)
        return server

    def connect(self, *servers, token=None, **options):
        client = Client([getattr(server, "url", server) for server in servers], token=token)
        socket = client.connect("w", "k", "talk", **options)
        self.addCleanup(socket.close)
        return socket

    def test_messages_keep_type_content_and_order(self):
        server = self.serve(echo)
        socket = self.connect(refusing(), server, params={"name": "a b"}, token="t")
        messages = ["", "é" * (1 << 20), os.urandom(4 << 20), bytearray(b"abc"), memoryview(b"")]
        self.assertEqual([socket.send(message) for message in messages], [1] * 5)
        first, *echoes = take(socket, 6)
        self.assertEqual(first, SocketUpdate("open", 1))
        self.assertTrue([update.data for update in echoes] == messages)
        self.assertEqual(server.requests[0].path, "/v1/call/w/k?method=talk&name=a%20b")
        self.assertEqual(server.tokens(), ["t"])
        self.assertRaises(TypeError, socket.send, 7)
        self.assertRaises(UnicodeEncodeError, socket.send, "\ud800")
        self.assertRaises(TimeoutError, socket.receive, 0)

    def test_large_messages_flow_in_both_directions_at_once(self):
        socket = self.connect(self.serve(echo), timeout=WAIT_S_MAX)
        with ThreadPoolExecutor(1) as threads:
            sends = threads.map(socket.send, [bytes(8 << 20)] * 8)
            self.assertEqual(kinds(socket, 9), ["open", *["message"] * 8])
            self.assertEqual(list(sends), [1] * 8)

    def test_broken_connection_reports_its_messages_and_does_not_resend(self):
        socket = self.connect(self.serve(break_on_message), self.serve(echo))
        self.assertEqual(socket.send("lost"), 1)
        self.assertEqual(take(socket, 2)[1], SocketUpdate("close", 1, code=1006, sent=1))
        self.assertEqual(socket.send("next"), 2)
        self.assertEqual(take(socket, 2), [SocketUpdate("open", 2), SocketUpdate("message", 2, "next")])

    def test_reconnects_after_temporary_closes_and_rejections(self):
        for script in [
            [(503, "overloaded"), close_with(1001), close_with(1012)],
            [close_with(1011), (500, "guest-trap"), (400, "bad-request")],
        ]:
            breaks = []
            socket = self.connect(self.serve(*script, greet), on_break=breaks.append)
            while socket.receive(WAIT_S_MAX).kind != "message":
                pass
            self.assertEqual(len(breaks), 3)

    def test_permanent_close_codes_end_the_socket(self):
        for close_code, kind, code in [
            (1002, BadCall, "bad-request"),
            (1007, BadCall, "bad-request"),
            (1008, Failed, "rejected"),
            (1009, BadCall, "too-large"),
            (3000, BadCall, "unauthenticated"),
        ]:
            socket = self.connect(self.serve(close_with(close_code, "why"), greet), token="fixed")
            self.assertEqual(kinds(socket, 2), ["open", "close"])
            self.assertRaisesRegex(kind, rf"^why \({code},", socket.receive, WAIT_S_MAX)
            self.assertRaises(kind, socket.send, "late")
            self.assertEqual(list(socket), [])

    def test_rejected_handshake_raises_typed_error(self):
        for status, code, kind in [
            (409, "conflict", Conflict),
            (404, "unknown-workload", BadCall),
            (504, "guest-timeout", GuestFault),
            (307, "redirect", BadCall),
        ]:
            socket = self.connect(self.serve((status, code), greet))
            self.assertRaisesRegex(kind, code, socket.send, "waiting")
            self.assertRaisesRegex(kind, code, socket.receive, WAIT_S_MAX)

    def test_rejected_token_is_refreshed_once_on_the_same_node(self):
        rejected = (401, "unauthenticated")
        server = self.serve(rejected, close_with(3000), close_with(3000), rejected, greet)
        socket = self.connect(server, self.serve(greet), token=counting_token())
        self.assertEqual(kinds(socket, 4), ["open", "close", "open", "close"])
        self.assertRaisesRegex(BadCall, "unauthenticated", socket.receive, WAIT_S_MAX)
        self.assertEqual(server.tokens(), ["t1", "t2", "t3", "t4"])

    def test_close_and_exit_deliver_queued_messages(self):
        totals = queue.Queue()

        async def count(peer):
            totals.put(sum([len(message) async for message in peer]))

        server = self.serve(count)
        with self.connect(server) as socket:
            socket.send(bytes(8 << 20))
        self.assertRaisesRegex(BadCall, "not-sent", socket.send, "late")
        connect = f"from shardloom_client import Client; socket = Client('{server.url}').connect('w', 'k')"
        self.assertEqual(run_program(f"{connect}; socket.send(bytes(8 << 20))").stderr, "")
        self.assertEqual([totals.get(timeout=WAIT_S_MAX) for _ in range(2)], [8 << 20] * 2)

    def test_close_reports_unread_errors(self):
        error = '{"status": 429, "code": "too-many-calls", "detail": "slow down", "executed": "no"}'

        async def reject(peer):
            # One write, so that the errors precede the answer to the close frame.
            for reply in ['{"executed": true}', error, '"executed"', error]:
                peer.protocol.send_text(reply.encode())
            peer.transport.write(b"".join(peer.protocol.data_to_send()))
            await peer.wait_closed()

        socket = self.connect(self.serve(reject))
        self.assertEqual(kinds(socket, 2), ["open", "message"])
        with self.assertRaisesRegex(BadCall, r"^\d message.*slow down \(too-many-calls"):
            socket.close()

    def test_close_reports_unread_loss(self):
        breaks = queue.Queue()
        socket = self.connect(self.serve(break_on_message, echo), on_break=breaks.put)
        socket.send("lost")
        breaks.get(timeout=WAIT_S_MAX)
        self.assertRaises(InDoubt, socket.close)

    def test_send_is_bounded_if_node_does_not_read(self):
        socket = self.connect(self.serve(ignore), timeout=0.3)
        take(socket, 1)
        with self.assertRaisesRegex(Unavailable, "did not read"):
            for _ in range(200):
                socket.send(MEGABYTE)
        self.assertRaises(InDoubt, socket.close)

    def test_timed_out_message_is_not_sent_later(self):
        tokens = queue.Queue()
        socket = self.connect(self.serve(echo), token=tokens.get, timeout=1)
        self.assertRaisesRegex(Unavailable, "no connection", socket.send, "early")
        tokens.put("t")
        take(socket, 1)
        socket.send("late")
        self.assertEqual(take(socket, 1)[0].data, "late")
        with contextlib.suppress(InDoubt):
            # The short timeout also applies to the closing handshake.
            socket.close()

    def test_slow_reader_blocks_node_and_loses_nothing(self):
        is_blocked = queue.Queue()

        async def flood(peer):
            for _ in range(64):
                timer = peer.loop.call_later(0.5, is_blocked.put, True)
                await peer.send(MEGABYTE)
                timer.cancel()
            is_blocked.put(False)
            await peer.wait_closed()

        socket = self.connect(self.serve(flood), buffer_bytes=1 << 20)
        self.assertTrue(is_blocked.get(timeout=WAIT_S_MAX))
        self.assertEqual(kinds(socket, 65), ["open", *["message"] * 64])

    def test_silent_node_is_replaced(self):
        socket = self.connect(self.serve(echo), self.serve(greet), silence=0.5)
        _, close, second = take(socket, 3)
        self.assertEqual((close.reason, second), ("no data received for 0.5 s", SocketUpdate("open", 2)))

    def test_close_wakes_reader(self):
        socket = self.connect(refusing())
        with ThreadPoolExecutor(1) as threads:
            reader = threads.submit(list, socket)
            socket.close()
            self.assertEqual(reader.result(WAIT_S_MAX), [])

    def test_dropped_socket_closes(self):
        close_codes = queue.Queue()

        async def watch(peer):
            await peer.wait_closed()
            close_codes.put(peer.close_code)

        server = self.serve(watch)
        take(
            Client(server.url).connect_path("w", "/room?a=1", params={"b": "2"}, headers={"x-user": "ada"}), 1
        )
        self.assertEqual(close_codes.get(timeout=WAIT_S_MAX), 1000)
        [request] = server.requests
        self.assertEqual((request.path, request.headers["x-user"]), ("/w/w/room?a=1&b=2", "ada"))

    def test_only_websockets_need_the_package(self):
        hide = "import sys; sys.modules['websockets'] = None; from shardloom_client import Client"
        result = run_program(
            f"{hide}; client = Client('{refusing()}'); print('ok'); client.connect('w', 'k')"
        )
        self.assertEqual(result.stdout, "ok\n")
        self.assertIn("shardloom-client[websockets]", result.stderr.splitlines()[-1])
