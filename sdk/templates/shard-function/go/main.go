// Keeps all keys of a tenant on one shard. The tenant is the text before the first `:` or `/`.
package main

import (
	"hash/fnv"
	"strings"

	"shardloom/shardfunction"
)

func init() { shardfunction.Register(shardOf) }

// A component never runs main, so the function is registered in init.
func main() {}

func shardOf(key string, shardCount uint32) uint32 {
	tenant := key
	if end := strings.IndexAny(key, ":/"); end >= 0 {
		tenant = key[:end]
	}
	hash := fnv.New32a()
	hash.Write([]byte(tenant))
	return hash.Sum32() % shardCount
}
