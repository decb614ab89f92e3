package weigher

import (
	"fmt"
	"math"
	"strings"
	"unicode/utf8"
	"unsafe"

	"shardloom/internal/abi"
)

// Sizes in the canonical ABI, in bytes.
const (
	shardReportSize    = 56
	workloadReportSize = 40
	configPairSize     = 16
)

// result keeps the result<list<u32>, string> and its contents alive until the host has read them.
var result struct {
	words   [3]uint32
	weights []uint32
	message string
}

//go:wasmexport weigh-shards
func weighShards(shardsAddress, shardCount, configAddress, pairCount uint32) *[3]uint32 {
	shards := make([]ShardReport, shardCount)
	for i, record := range abi.Records(shardsAddress, shardCount, shardReportSize) {
		shards[i] = readShard(record)
	}
	config := make(map[string]string, pairCount)
	for _, pair := range abi.Records(configAddress, pairCount, configPairSize) {
		config[pair.Text(0)] = pair.Text(8)
	}
	abi.Entered()
	weights, err := run(shards, config)
	if err != nil {
		result.message = strings.ToValidUTF8(err.Error(), string(utf8.RuneError))
		address, length := abi.Words(result.message)
		result.words = [3]uint32{1, address, length}
	} else {
		result.weights = weights
		result.words = [3]uint32{0, abi.Address(unsafe.SliceData(weights)), uint32(len(weights))}
	}
	return &result.words
}

// run converts a panic into an error, because a trap would lose its message.
func run(shards []ShardReport, config map[string]string) (weights []uint32, err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("panic: %v", cause)
		}
	}()
	return registered(shards, config)
}

func readShard(record abi.Record) ShardReport {
	records := record.List(48, workloadReportSize)
	workloads := make([]WorkloadReport, len(records))
	for i, workload := range records {
		workloads[i] = WorkloadReport{Name: workload.Text(0), Load: readLoad(workload)}
	}
	return ShardReport{
		Shard:      record.Word(0),
		Load:       readLoad(record),
		QueueDepth: record.Word(40),
		Weight:     record.Word(44),
		Workloads:  workloads,
	}
}

// readLoad reads the fields that both kinds of report have at the same offsets.
func readLoad(record abi.Record) Load {
	return Load{
		ReadsPerSecond:  math.Float64frombits(record.Long(8)),
		WritesPerSecond: math.Float64frombits(record.Long(16)),
		CPUMsPerSecond:  math.Float64frombits(record.Long(24)),
		StateBytes:      record.Long(32),
	}
}
