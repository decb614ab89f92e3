"""Tests the handler without a cluster. Run with `python3 -m unittest test_handler`."""

import unittest

from shardloom_testing import Refused, world

from handler import Handler


class HandlerTest(unittest.TestCase):
    def test_counts_valid_greetings(self) -> None:
        world.reset()
        world.call(Handler, "ada", "", "Hello")
        with self.assertRaises(Refused):
            world.call(Handler, "ada", "", "")
        self.assertEqual(world.call(Handler, "ada", "", "Hi").body, b"Hi, ada (greeted 2 times)\n")


if __name__ == "__main__":
    unittest.main()
