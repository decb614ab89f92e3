// Package weigher exports a function that computes shard weights.
//
// Rates are moving averages. A write is a call that changes state, and a read is any other call.
package weigher

// Load is the load of a shard, or of one workload on a shard.
type Load struct {
	ReadsPerSecond  float64
	WritesPerSecond float64
	// CPUMsPerSecond is the CPU time of the handlers, in milliseconds per second.
	CPUMsPerSecond float64
	// StateBytes is the size of the keys and values.
	StateBytes uint64
}

// WorkloadReport is the load that one workload puts on one shard.
type WorkloadReport struct {
	Name string
	Load
}

// ShardReport is the load on one shard, in total and by workload.
type ShardReport struct {
	Shard uint32
	Load
	// QueueDepth is the number of requests that are queued for the shard.
	QueueDepth uint32
	// Weight is the shard's current weight.
	Weight uint32
	// Workloads lists the workloads with load or state on the shard, sorted by name. If there are many, the
	// smallest count only in the totals.
	Workloads []WorkloadReport
}

// WeightMax is the largest weight that a cluster accepts.
const WeightMax = 1_000_000_000

// Func returns one weight for each shard, in the same order. config holds the pairs given to
// `shardloom weigher set --config`. An error leaves the weights unchanged.
type Func func(shards []ShardReport, config map[string]string) ([]uint32, error)

var registered Func

// Register sets the component's weigher. Call it from init, because a component never runs main.
func Register(function Func) { registered = function }
