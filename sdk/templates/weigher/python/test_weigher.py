"""Run with `python3 -m unittest`."""

import unittest

from shardloom_weigher import ShardReport, WorkloadReport
from weigher import weigh

BACKFILL = WorkloadReport("backfill", writes_per_second=8)
SHARDS = [
    ShardReport(0),
    ShardReport(1, reads_per_second=100, writes_per_second=10, cpu_ms_per_second=20, workloads=[BACKFILL]),
]


class WeigherTest(unittest.TestCase):
    def test_weighs_reads_writes_and_cpu_time(self) -> None:
        self.assertEqual(weigh(SHARDS, {}), [1, 17001])
        self.assertEqual(weigh(SHARDS, {"write-cost": "1"}), [1, 13001])

    def test_leaves_out_the_ignored_workload(self) -> None:
        self.assertEqual(weigh(SHARDS, {"ignore": "backfill"}), [1, 13001])

    def test_rejects_an_invalid_write_cost(self) -> None:
        with self.assertRaisesRegex(ValueError, "write-cost"):
            weigh(SHARDS, {"write-cost": "high"})
