"""Tests the class without a cluster. Run with `python3 -m unittest test_handler`."""

import unittest

from shardloom_testing import world

# isort: split
from handler import HISTORY_LINES, Line, Room


class RoomTest(unittest.TestCase):
    def setUp(self) -> None:
        world.reset()
        self.room = world.object(Room, "lobby")

    def test_sends_the_history_and_then_new_lines(self) -> None:
        ada = world.connect(self.room, {"name": "ada"})
        ada.send("hi")
        bob = world.connect(self.room, {"name": "bob"})
        bob.send("hello")
        hi, hello = '{"name":"ada","text":"hi"}', '{"name":"bob","text":"hello"}'
        self.assertEqual(ada.received(), ["[]", hi, hello])
        self.assertEqual(bob.received(), [f"[{hi}]", hello])

    def test_keeps_the_last_lines(self) -> None:
        for number in range(HISTORY_LINES + 1):
            self.room.say("bot", str(number))
        self.assertEqual(self.room.history()[0], Line("bot", "1"))
