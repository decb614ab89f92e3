"""Feed URLs, and binary and large events."""

import base64
import os

from shardloom_client import BadCall
from shardloom_feed import Parser
from test_feed import STATE, Scripted, ends, take, words


class FeedData(Scripted):
    def test_feeds_take_url_parameters_and_component_paths(self):
        server = self.serve(ends(STATE))
        client = self.client(server)
        for feed, url in [
            (
                client.follow("w", "k", "m", params={"name": "a b&é"}),
                "/v1/call/w/k?method=m&name=a%20b%26%C3%A9",
            ),
            (client.follow("w", "k", params=[("a", "1"), ("a", "2")]), "/v1/call/w/k?a=1&a=2"),
            (client.follow_path("w"), "/w/w/"),
            (client.follow("w", "k", params={"a": None, "b": ""}), "/v1/call/w/k?b="),
            (client.follow_path("w", "/é/a%2Fb?x=1", params={"key": "k"}), "/w/w/%C3%A9/a%2Fb?x=1&key=k"),
        ]:
            with feed:
                next(feed)
            self.assertEqual(server.got[-1][0], url)
        self.assertRaises(ValueError, client.follow, "w", "k", params={"method": "m"})
        for path in ["", "rooms", "/../other/", "/%2e%2e/other", "/a#b"]:
            self.assertRaises(ValueError, client.follow_path, "w", path)

    def test_plain_text_rejection_is_quoted(self):
        server = self.serve(words(403, "members only\n", "content-type: text/plain"))
        self.assertRaisesRegex(
            BadCall, "status 403: members only", next, self.client(server).follow_path("w")
        )

    def test_binary_events_arrive_as_bytes(self):
        large = os.urandom(8 << 20)
        blocks = [
            f"event: a\nid: 1\nencoding: base64\ndata: {base64.b64encode(large).decode()}",
            "event: b\ndata:\nencoding: base64",
            "event: c\nid: 2\ndata: AAE=",
            "event: d\nid: 3\nencoding: base64\ndata: *\n\n",
        ]
        feed = self.follow(self.serve(ends("\n\n".join(blocks))))
        self.assertTrue(take(feed, 3) == [large, b"", "AAE="])
        self.assertRaisesRegex(BadCall, "Base64", next, feed)

    def test_large_event_parses_from_small_chunks(self):
        # A parser that copied or rescanned its buffer for each chunk would process a terabyte here.
        line = "x" * (8 << 20)
        content = f"data: {line}\n".encode() + b"data: y\n" * (1 << 16) + b"\n"
        parser = Parser()
        [(_, update)] = [
            block for at in range(0, len(content), 32) for block in parser.read(content[at : at + 32])
        ]
        self.assertTrue(update.data == line + "\ny" * (1 << 16))
