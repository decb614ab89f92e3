// Package poolfunction exports a function that maps keys to pools.
package poolfunction

// Func returns the name of a key's pool, or the empty string for the workload's own pool. The result must
// depend only on the key.
type Func func(key string) string

var registered Func

// Register sets the component's pool function. Call it from init, because a component never runs main.
func Register(function Func) { registered = function }
