"""Questions and feeds, against servers of the test's own that answer as a script says."""

import json
import queue
import socket
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import islice
from unittest import mock

from shardloom_client import BadCall, Client, GuestFault, Invalid, Unavailable, Update
from shardloom_feed import NoFeed, Parser

#: How long a test waits for a condition.
WAIT_S_MAX = 30.0
STREAM = b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\ntransfer-encoding: chunked\r\n\r\n"
STATE = "event: state\nid: 1\ndata: s\n\n"


def event(number):
    return f"event: moved\nid: {number}\ndata: m{number}\n\n"


# A line of a script is the bytes of an answer, and whether the connection stays open after them.
DROPS = b"", False
HANGS = b"", True


def stays(text):
    return STREAM + b"%x\r\n%s\r\n" % (len(text.encode()), text.encode()), True


def breaks(text):
    return stays(text)[0], False


def ends(text):
    return stays(text)[0] + b"0\r\n\r\n", False


def words(status, body="<html>", header="server: proxy"):
    head = f"HTTP/1.1 {status} Status\r\n{header}\r\nconnection: close\r\ncontent-length: {len(body)}"
    return f"{head}\r\n\r\n{body}".encode(), False


def problem(status, code, executed, retryable=False):
    told = {"status": status, "code": code, "executed": executed, "retryable": retryable, "detail": "why"}
    return words(status, json.dumps(told), "content-type: application/problem+json")


class Server:
    """Answers each GET with the script's next line, the last one again and again; keeps what it got."""

    def __init__(self, *script):
        self.got = []
        self.script = list(script)
        #: A connection stays open; its client has closed it.
        self.open, self.left = threading.Event(), threading.Event()
        server = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self):
                server.got.append((self.path, self.headers))
                content, is_kept = server.script.pop(0) if len(server.script) > 1 else server.script[0]
                try:
                    self.wfile.write(content)
                    if is_kept:
                        server.open.set()
                        self.rfile.read()
                except ConnectionError:
                    pass
                if is_kept:
                    server.left.set()

        self.http = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.http.server_port}"
        self.thread = threading.Thread(target=self.http.serve_forever, kwargs={"poll_interval": 0.01})
        self.thread.start()

    def places(self):
        return [headers["last-event-id"] for _, headers in self.got]

    def end(self):
        self.http.shutdown()
        self.http.server_close()
        self.thread.join()


def take(feed, count):
    return [update.data for update in islice(feed, count)]


class Scripted(unittest.TestCase):
    def serve(self, *script):
        server = Server(*script)
        self.addCleanup(server.end)
        return server

    def client(self, *servers, **options):
        client = Client([server if isinstance(server, str) else server.url for server in servers], **options)
        self.addCleanup(client.close)
        return client

    def follow(self, *servers, **options):
        feed = self.client(*servers).follow("w", "k", "view", **options)
        # A feed never gives up, so this is the deadline of whoever reads it.
        deadline = threading.Timer(2 * WAIT_S_MAX, feed.close)
        deadline.start()
        self.addCleanup(deadline.cancel)
        self.addCleanup(feed.close)
        return feed


class Questions(Scripted):
    def test_a_question_is_a_get_with_the_callers_headers(self):
        server = self.serve(words(200, "12"))
        self.assertEqual(self.client(server).ask("w", "a/b", "get it", headers={"authorization": "Bearer t"}).text, "12")
        [(path, headers)] = server.got
        self.assertEqual((path, headers["authorization"]), ("/v1/call/w/a%2Fb?method=get%20it", "Bearer t"))

    def test_a_question_whose_answer_is_lost_is_asked_again_and_is_never_in_doubt(self):
        for line in [DROPS, words(502), words(429), problem(502, "owner-lost", "unknown")]:
            with self.subTest(line=line):
                first, second = self.serve(line), self.serve(words(200))
                self.assertEqual(self.client(first, second).ask("w", "k").tries, 2)
                with self.assertRaises(Unavailable) as raised:
                    self.client(first, tries_max=2).ask("w", "k")
                self.assertEqual((raised.exception.executed, raised.exception.tries), ("no", 2))

    def test_a_question_that_is_refused_is_not_asked_again(self):
        for line, kind in [(problem(400, "invalid", "rolled-back"), Invalid), (words(403), BadCall)]:
            with self.subTest(line=line):
                with self.assertRaises(kind) as raised:
                    self.client(self.serve(line)).ask("w", "k")
                self.assertEqual(raised.exception.tries, 1)


class Lines(unittest.TestCase):
    def test_lines_end_in_three_ways_and_may_be_split_anywhere(self):
        lines = ["event: t", "id:7", "data: é: 蟹", "data", "data:  b", "other: x", "", "event: empty", "data:", "", ""]
        expected = [("7", Update("event", "t", "é: 蟹\n\n b", "7")), (None, Update("hint", "empty", "", None))]
        for end in ["\n", "\r", "\r\n"]:
            content = end.join(lines).encode()
            for first in range(len(content) + 1):
                for second in range(first, len(content) + 1):
                    parser = Parser()
                    parts = [content[:first], content[first:second], content[second:]]
                    self.assertEqual([block for part in parts for block in parser.read(part)], expected, parts)

    def test_an_event_is_not_held_without_end_in_one_line_or_in_many(self):
        for part in [b"x" * (1 << 20), b"data: " + b"x" * (1 << 20) + b"\n"]:
            parser = Parser()
            for _ in range(64):
                list(parser.read(part))
            with self.assertRaises(NoFeed):
                list(parser.read(part * 2))


class Feeds(Scripted):
    def test_a_feed_yields_the_state_events_and_hints(self):
        server = self.serve(stays(f"{STATE}: nothing\n\nevent: typing\ndata: h\n\n{event(2)}"))
        feed = self.follow(server, headers={"Authorization": "Bearer t"})
        self.assertEqual([next(feed), next(feed)], [Update("state", "state", "s", "1"), Update("hint", "typing", "h", None)])
        self.assertEqual(feed.last_id, "1")
        self.assertEqual(next(feed), Update("event", "moved", "m2", "2"))
        [(path, headers)] = server.got
        self.assertEqual((path, server.places()), ("/v1/call/w/k?method=view", [None]))
        self.assertEqual((headers["accept"], headers["authorization"]), ("text/event-stream", "Bearer t"))

    def test_a_feed_goes_on_through_the_next_node_behind_the_last_whole_event(self):
        for line in [ends, breaks]:
            with self.subTest(line=line), socket.socket() as dead:
                dead.bind(("127.0.0.1", 0))
                first = self.serve(line(f"{STATE}{event(2)}event: moved\nid: 3\ndata: cut\n"))
                second = self.serve(stays(event(3)))
                feed = self.follow(first, f"http://127.0.0.1:{dead.getsockname()[1]}", second)
                self.assertEqual(take(feed, 3), ["s", "m2", "m3"])
                self.assertEqual((first.places(), second.places()), ([None], ["2"]))

    def test_a_feed_starts_behind_a_given_id_and_an_id_alone_moves_its_place(self):
        server = self.serve(ends("id: 8\n\nevent: typing\ndata: h\n\n"), stays(STATE))
        self.assertEqual(take(self.follow(server, after="7"), 2), ["h", "s"])
        self.assertEqual(server.places(), ["7", "8"])
        with self.assertRaises(ValueError):
            self.follow(server, after="a\nb")

    def test_what_passes_is_told_and_tried_again(self):
        passing = [words(status) for status in (429, 502, 503, 504)]
        for line in [*passing, problem(503, "overloaded", "no", True), DROPS, ends("retry: 1\n: busy\n\n")]:
            with self.subTest(line=line):
                told = []
                self.assertEqual(take(self.follow(self.serve(line, stays(STATE)), on_break=told.append), 1), ["s"])
                self.assertEqual([type(why) for why in told], [Unavailable])

    def test_a_node_that_is_silent_is_left_before_its_answer_or_after_it(self):
        for line in [HANGS, stays(": open\n")]:
            with self.subTest(line=line):
                first, second = self.serve(line), self.serve(stays(STATE))
                self.assertEqual(take(self.follow(first, second, silence=0.3), 1), ["s"])
                self.assertTrue(first.left.wait(WAIT_S_MAX))

    def assert_pauses(self, script, ranges):
        """The pauses of a feed are noted, and left out."""
        feed = self.follow(self.serve(*script, stays("event: end\n\n")))
        with mock.patch.object(feed._follower.stop.event, "wait", return_value=False) as wait:
            next(update for update in feed if update.topic == "end")
        pauses = [call.args[0] for call in wait.call_args_list]
        for pause, (least, most) in zip(pauses, ranges, strict=True):
            self.assertTrue(least <= pause <= most, pauses)

    def test_pauses_grow_and_are_short_again_after_a_feed_that_has_worked(self):
        longest = [0.2, 0.4, 0.8, 1.6, 3.2, 5, 5, 0.2, 0.4]
        self.assert_pauses([*[words(502)] * 7, ends("id: 1\n\n"), DROPS], [(most / 2, most) for most in longest])

    def test_a_wait_that_is_asked_for_is_kept_unless_the_feed_has_gone_on_since(self):
        script = [
            ends("retry: 9000\n: busy\n\n"),
            words(429, header="retry-after: 20"),
            ends(f"retry: 9000\n{STATE}"),
            ends(f"{STATE}retry: {'9' * 5000}\n"),
        ]
        self.assert_pauses(script, [(9, 9.1), (20, 20.2), (0.1, 0.2), (86_400, 86_400.1)])

    def test_any_other_answer_is_final_also_after_a_break(self):
        for line, kind, code in [
            (problem(400, "invalid", "rolled-back"), Invalid, "invalid"),
            (problem(401, "unauthenticated", "no"), BadCall, "unauthenticated"),
            (problem(504, "guest-timeout", "rolled-back"), GuestFault, "guest-timeout"),
            (words(500), Unavailable, "bad-answer"),
            (words(200), BadCall, "bad-answer"),
            (stays("id: \0\n\n"), BadCall, "bad-answer"),
            ((b"HTTP/1.1 403 No\r\n\r\n" + b"x" * (2 << 20), True), BadCall, "bad-answer"),
        ]:
            with self.subTest(line=line[0][:80]):
                server = self.serve(ends(STATE), line)
                feed = self.follow(server, silence=4 * WAIT_S_MAX)
                next(feed)
                with self.assertRaises(kind) as raised:
                    next(feed)
                self.assertEqual((raised.exception.code, list(feed), feed.last_id, len(server.got)), (code, [], "1", 2))

    def test_a_feed_that_is_closed_yields_nothing_more_and_keeps_its_place(self):
        server = self.serve(stays(STATE + event(2)))
        with self.follow(server) as feed:
            next(feed)
        self.assertTrue(server.left.wait(WAIT_S_MAX))
        self.assertEqual((list(feed), feed.last_id), ([], "1"))

    def test_a_feed_that_is_dropped_closes_its_connection(self):
        server = self.serve(stays(STATE))
        next(self.client(server).follow("w", "k"))
        self.assertTrue(server.left.wait(WAIT_S_MAX))

    def test_another_thread_ends_a_feed_that_waits_for_an_answer_or_an_event(self):
        for line in [HANGS, stays(": open\n")]:
            with self.subTest(line=line), ThreadPoolExecutor() as threads:
                server = self.serve(line)
                feed = self.follow(server)
                read = threads.submit(list, feed)
                self.assertTrue(server.open.wait(WAIT_S_MAX))
                feed.close()
                self.assertEqual(read.result(WAIT_S_MAX), [])
                self.assertTrue(server.left.wait(WAIT_S_MAX))

    def test_another_thread_ends_a_feed_that_pauses(self):
        told = queue.Queue(1)
        feed = self.follow(self.serve(ends(": busy\nretry: 50000\n\n")), on_break=told.put)
        with ThreadPoolExecutor() as threads:
            read = threads.submit(list, feed)
            self.assertIn("busy", told.get(timeout=WAIT_S_MAX).detail)
            feed.close()
            self.assertEqual(read.result(WAIT_S_MAX), [])


if __name__ == "__main__":
    unittest.main()
