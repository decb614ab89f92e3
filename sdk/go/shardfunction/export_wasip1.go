package shardfunction

import (
	"strings"

	"shardloom/internal/abi"
)

//go:wasmexport shard-of
func shardOf(key string, shardCount uint32) uint32 {
	// The next call overwrites the host's copy, and the function may retain the key.
	key = strings.Clone(key)
	abi.Entered()
	return registered(key, shardCount)
}
