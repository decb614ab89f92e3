// Places keys that start with `eu/` in the pool `eu`. The empty string selects the workload's own pool.
package main

import (
	"strings"

	"shardloom/poolfunction"
)

func init() { poolfunction.Register(poolOf) }

// A component never runs main, so the function is registered in init.
func main() {}

func poolOf(key string) string {
	if strings.HasPrefix(key, "eu/") {
		return "eu"
	}
	return ""
}
