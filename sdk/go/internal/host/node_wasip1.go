package host

import (
	"time"

	"shardloom/internal/abi"
)

//go:wasmimport shardloom:shard/shard-info@0.1.0 current
func shardInfoCurrent(answer *abi.Answer)

//go:wasmimport wasi:config/store@0.2.0-rc.1 get
func configGet(name string, answer *abi.Answer)

//go:wasmimport wasi:logging/logging@0.1.0-draft log
func loggingLog(level uint32, context, text string)

// Here tells where the guest runs.
func Here() Place {
	abi.Begin()
	defer abi.End()
	var answer abi.Answer
	shardInfoCurrent(&answer)
	record := answer.Record()
	return Place{
		Shard:      record.Word(0),
		ShardCount: record.Word(4),
		Epoch:      record.Long(8),
		Node:       record.Text(16),
		Workload:   record.Text(24),
		Version:    record.Long(32),
	}
}

// Setting reads a setting of the deployment.
func Setting(name string) (string, bool) {
	abi.Begin()
	defer abi.End()
	var answer abi.Answer
	configGet(name, &answer)
	record := answer.Record()
	if record.Byte(0) == 1 {
		panic("reading a setting: " + record.Text(8))
	}
	if record.Byte(4) == 0 {
		return "", false
	}
	return record.Text(8), true
}

// Log writes a line into the node's log. Levels count from 0, trace, to 5, critical.
func Log(level uint32, context, text string) { loggingLog(level, context, text) }

// Now is the cluster's time.
func Now() time.Time { return time.Now() }
