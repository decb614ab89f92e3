"""Run with `python3 -m unittest`."""

import unittest

from shard_function import shard_of


class ShardFunctionTest(unittest.TestCase):
    def test_keeps_a_tenant_on_one_shard(self) -> None:
        self.assertEqual(shard_of("acme:ann", 1024), shard_of("acme/bob", 1024))

    def test_placement_is_stable(self) -> None:
        # Stored keys must stay on their shards, so pin a few results.
        shards = [shard_of(key, 1024) for key in ["acme:ann", "globex", "müller/1", ""]]
        self.assertEqual(shards, [431, 142, 860, 453])
