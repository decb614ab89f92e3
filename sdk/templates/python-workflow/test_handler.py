"""Tests the workflow without a cluster. Run with `python3 -m unittest test_handler`."""

import unittest

from shardloom_testing import world

# isort: split
from handler import Order

DAY = 24 * 60 * 60


class OrderTest(unittest.TestCase):
    def setUp(self) -> None:
        world.reset()
        self.order = world.object(Order, "order-1")
        self.order.start("tea")
        world.advance(0)  # run the steps that are due

    def result(self) -> object:
        status = self.order.status()
        return status and status.get("result")

    def test_ships_after_approval(self) -> None:
        self.assertIsNone(self.result())
        self.order.signal("approved")
        world.advance(0)
        self.assertEqual(self.result(), "shipped tea")

    def test_gives_up_after_a_day(self) -> None:
        world.advance(DAY)
        self.assertEqual(self.result(), "not approved")
