// Weighs each shard by its reads, writes and CPU time.
package main

import (
	"cmp"
	"errors"
	"math"
	"strconv"

	"shardloom/weigher"
)

func init() { weigher.Register(weigh) }

// A component never runs main, so the weigher is registered in init.
func main() {}

func weigh(shards []weigher.ShardReport, config map[string]string) ([]uint32, error) {
	writeCost, err := strconv.ParseFloat(cmp.Or(config["write-cost"], "5"), 64)
	if err != nil || !(writeCost >= 0) {
		return nil, errors.New("write-cost must be a number, and not negative")
	}
	cost := func(load weigher.Load) float64 {
		return load.ReadsPerSecond + writeCost*load.WritesPerSecond + load.CPUMsPerSecond
	}

	weights := make([]uint32, len(shards))
	for i, shard := range shards {
		load := cost(shard.Load)
		for _, workload := range shard.Workloads {
			if workload.Name == config["ignore"] {
				load -= cost(workload.Load)
			}
		}
		// An idle shard weighs 1. The factor of 100 keeps many idle shards from masking the load.
		weights[i] = uint32(min(1+math.Round(100*load), weigher.WeightMax))
	}
	return weights, nil
}
