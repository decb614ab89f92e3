//go:build !wasip1

package host

import (
	"os"
	"slices"
	"strings"
)

// machines are the variables that the tests were started with. A node has none of them.
var machines = os.Environ()

// ShowSettings has the settings be environment variables, as they are on a node before any package begins.
func (world *World) ShowSettings() {
	for name, text := range world.Settings {
		// What is no name of a variable is left out on a node, too.
		_ = os.Setenv(name, text)
		// So a call goes by the settings of its time, and does not take this for what a test has set.
		machines = append(machines, name+"="+text)
	}
}

// enter gives a call the environment of a node: the settings, and what the test itself has set.
func (world *World) enter() (leave func()) {
	before := os.Environ()
	put(slices.DeleteFunc(slices.Clone(before), func(pair string) bool { return slices.Contains(machines, pair) }))
	for name, text := range world.Settings {
		if _, isTests := os.LookupEnv(name); !isTests {
			_ = os.Setenv(name, text)
		}
	}
	IsCalling.Store(true)
	return func() {
		IsCalling.Store(false)
		put(before)
	}
}

// put makes these the only variables.
func put(pairs []string) {
	os.Clearenv()
	for _, pair := range pairs {
		name, text, _ := strings.Cut(pair, "=")
		_ = os.Setenv(name, text)
	}
}
