"""What a project begins with, and what the README shows: run as they are, on one shard that has two keys."""

import json
import re
import unittest
from pathlib import Path
from typing import Any

from shardloom_testing import Refused, Told, world

SDK = Path(__file__).resolve().parent.parent


def handler_of(source: str, name: str = "IncomingHandler") -> Any:
    """The handler that a module has, by its source."""
    module: dict[str, Any] = {"__name__": "handler"}
    exec(compile(source, "handler.py", "exec"), module)
    return module[name]


def shown_in(section: str) -> str:
    """The first sample of a section of the README."""
    _, part = "".join((SDK / page).read_text() for page in ["README.md", "HANDLERS.md"]).split(f"\n## {section}\n", 1)
    found = re.search(r"```python\n(.*?)```", part, re.DOTALL)
    assert found is not None
    return found[1]


class Samples(unittest.TestCase):
    def setUp(self) -> None:
        world.reset()

    def test_of_two_keys_on_one_shard_neither_sees_the_others_rows_in_the_readmes_sample(self) -> None:
        handler = handler_of(shown_in("HTTP components"))
        for path, kept in [("/ada/tea", ["tea"]), ("/bob/cup", ["cup"]), ("/ada/milk", ["milk", "tea"])]:
            self.assertEqual(json.loads(world.request(handler, "PUT", path, body="1").text), {"kept": kept})
        self.assertEqual(sorted(world.buckets.rows), ["cart/ada", "cart/bob"])

    def test_a_seat_is_held_for_ten_minutes_in_the_readmes_sample(self) -> None:
        handler = handler_of(shown_in("Timers"), "Handler")
        world.call(handler, "12A", "hold", "Ada")
        world.advance(599)
        self.assertEqual(world.rows, {b"12A": b"Ada"})
        world.advance(1)
        self.assertEqual(world.rows, {})

    def test_a_login_ends_after_half_an_hour_in_the_readmes_sample(self) -> None:
        handler = handler_of(shown_in("Expiring values"), "Handler")
        world.call(handler, "session", "login", "Ada")
        world.advance(1799)
        self.assertEqual(world.call(handler, "session", "user").body, b"Ada")
        world.advance(1)
        self.assertEqual(world.rows, {})
        self.assertEqual(world.call(handler, "session", "user").body, b"nobody")

    def test_a_bid_is_checked_and_published_in_the_readmes_sample(self) -> None:
        handler = handler_of(shown_in("Queries and feeds"), "Handler")
        world.answers_of("accounts", "ada", "name", "Ada")
        world.answers_of("accounts", "eve", "name", error="declined")
        world.call(handler, "vase", "bid", "ada")
        with self.assertRaisesRegex(Refused, "invalid: there is no such account"):
            world.call(handler, "vase", "bid", "eve")
        self.assertEqual(world.told(), [Told("vase", "event", "bid", "Ada")])
        self.assertEqual(world.ask(handler, "vase", "view").body, b"Ada")

    def test_an_account_pays_into_another_in_the_readmes_sample(self) -> None:
        handler = handler_of(shown_in("Messages"), "Handler")
        world.call(handler, "ada", "pay", '["bob", 30]')
        self.assertEqual(world.rows, {b"ada": b"-30"})
        world.deliver()
        self.assertEqual(world.rows, {b"ada": b"-30", b"bob": b"30"})
        with self.assertRaisesRegex(Refused, "invalid"):
            world.call(handler, "bob", "receive", "30")

    def test_tokens_are_streamed_in_the_readmes_sample(self) -> None:
        assistant = world.object(handler_of(shown_in("Outbound HTTP requests"), "Assistant"), "ada")
        world.answers("https://api.example.com/chat", [b"Hel", b"lo"])
        assistant.ask("Hi")
        self.assertEqual((world.hints(assistant.progress), assistant.answer()), (["Hel", "Hello"], "Hello"))

    def test_prices_are_gathered_in_the_readmes_sample(self) -> None:
        cart = world.object(handler_of(shown_in("Async methods"), "Cart"), "ada")
        world.answers("https://api.example.com/prices/tea", "3")
        world.answers("https://api.example.com/prices/milk", "2")
        self.assertEqual(cart.total(["tea", "milk"]), 5)

    def test_the_readmes_test_passes_on_its_class(self) -> None:
        test = shown_in("Testing").replace("from handler import Hold, Table", shown_in("Classes"))
        handler_of(test, "test_a_hold_expires")()

    def test_sockets_in_the_readmes_sample(self) -> None:
        room = world.object(handler_of(shown_in("WebSockets"), "Room"), "lobby")
        ada, bob = world.connect(room), world.connect(room, {"name": "bob"})
        bob.send("hi")
        bob.close()
        self.assertEqual((ada.received(), bob.received()), (["1 online", "hi", "bob left"], ["2 online"]))

    def test_sql_in_the_readmes_sample(self) -> None:
        tracker = world.object(handler_of(shown_in("SQL"), "Tracker"), "web")
        self.assertEqual([tracker.open("Crash"), tracker.open("Typo")], [1, 2])
        self.assertEqual([issue.title for issue in tracker.newest()], ["Typo", "Crash"])

    def test_workflow_in_the_readmes_sample(self) -> None:
        signup = world.object(handler_of(shown_in("Workflows"), "Signup"), "ada")
        world.answers("https://mail.example.com/send")
        signup.start("ada@example.com")
        signup.signal("confirmed")
        world.advance(0)
        self.assertEqual((signup.status()["result"], len(world.fetched())), (True, 1))

    def test_a_body_is_sent_back_as_it_comes_in_the_readmes_sample(self) -> None:
        handler = handler_of(shown_in("Streaming"))
        echoed = world.request(handler, "PUT", "/", body=[b"one", b"two"], stream=True)
        self.assertEqual(echoed.parts, [b"ONE", b"TWO"])

    def test_of_two_keys_on_one_shard_each_has_rows_of_its_own_in_a_new_project(self) -> None:
        handler = handler_of((SDK.parent / "templates/python-http/handler.py").read_text())
        for path in ["/ada", "/bob", "/ada"]:
            world.request(handler, "GET", path)
        self.assertEqual(world.request(handler, "GET", "/bob").text, "bob has been visited 2 times\n")
        self.assertEqual(world.buckets.rows, {"": {"ada/visits": b"2", "bob/visits": b"2"}})

    def test_a_buckets_name_that_is_too_long_is_refused_as_on_a_node(self) -> None:
        handler = handler_of(
            "from shardloom_http import Bucket, serve\nIncomingHandler = serve(lambda request: Bucket(request.path).get_text('a'))"
        )
        refused = world.request(handler, "GET", "/" + "a" * 255)
        words = "the bucket name is 256 bytes; the limit is 255\n"
        self.assertEqual((refused.status, refused.text), (500, words))
        self.assertEqual(world.request(handler, "GET", "/" + "a" * 254).status, 204)


if __name__ == "__main__":
    unittest.main()
