"""Tests the class without a cluster. Run with `python3 -m unittest test_handler`."""

import unittest

from shardloom_testing import Refused, world

# isort: split
from handler import Counter


class CounterTest(unittest.TestCase):
    def setUp(self) -> None:
        world.reset()

    def test_each_key_has_its_own_count(self) -> None:
        ada = world.object(Counter, "ada")
        self.assertEqual(ada.add(2), 2)
        self.assertEqual(ada.add(3), 5)
        self.assertEqual(world.object(Counter, "bob").count(), 0)

    def test_rejects_a_non_integer(self) -> None:
        with self.assertRaisesRegex(Refused, "expected an integer"):
            world.object(Counter, "ada").add(1.5)  # type: ignore[arg-type]
