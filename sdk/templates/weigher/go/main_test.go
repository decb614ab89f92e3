package main

import (
	"slices"
	"testing"

	"shardloom/weigher"
)

var shards = []weigher.ShardReport{
	{Shard: 0},
	{
		Shard:     1,
		Load:      weigher.Load{ReadsPerSecond: 100, WritesPerSecond: 10, CPUMsPerSecond: 20},
		Workloads: []weigher.WorkloadReport{{Name: "backfill", Load: weigher.Load{WritesPerSecond: 8}}},
	},
}

func expectWeights(t *testing.T, config map[string]string, want ...uint32) {
	t.Helper()
	if got, err := weigh(shards, config); err != nil || !slices.Equal(got, want) {
		t.Errorf("weights with %v = %v, %v; want %v", config, got, err, want)
	}
}

func TestWeighsReadsWritesAndCPUTime(t *testing.T) {
	expectWeights(t, nil, 1, 17001)
	expectWeights(t, map[string]string{"write-cost": "1"}, 1, 13001)
}

func TestLeavesOutTheIgnoredWorkload(t *testing.T) {
	expectWeights(t, map[string]string{"ignore": "backfill"}, 1, 13001)
}

func TestRejectsAnInvalidWriteCost(t *testing.T) {
	if _, err := weigh(shards, map[string]string{"write-cost": "high"}); err == nil {
		t.Error("the write cost was accepted")
	}
}
