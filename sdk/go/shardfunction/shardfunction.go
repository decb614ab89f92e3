// Package shardfunction exports a function that maps keys to shards.
package shardfunction

// Func returns the shard of a key, which must be less than shardCount. The result must depend only on the
// arguments.
type Func func(key string, shardCount uint32) uint32

var registered Func

// Register sets the component's shard function. Call it from init, because a component never runs main.
func Register(function Func) { registered = function }
