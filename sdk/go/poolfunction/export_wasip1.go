package poolfunction

import (
	"strings"

	"shardloom/internal/abi"
)

// result keeps the returned string alive until the host has read it.
var result struct {
	words [2]uint32
	pool  string
}

//go:wasmexport pool-of
func poolOf(key string) *[2]uint32 {
	// The next call overwrites the host's copy, and the function may retain the key.
	key = strings.Clone(key)
	abi.Entered()
	result.pool = registered(key)
	result.words[0], result.words[1] = abi.Words(result.pool)
	return &result.words
}
