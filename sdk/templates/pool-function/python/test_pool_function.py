"""Run with `python3 -m unittest`."""

import unittest

from pool_function import pool_of


class PoolFunctionTest(unittest.TestCase):
    def test_prefix_selects_pool(self) -> None:
        self.assertEqual(pool_of("eu/ann"), "eu")

    def test_other_keys_stay_in_own_pool(self) -> None:
        for key in ["us/bob", "europe", ""]:
            self.assertEqual(pool_of(key), "")
