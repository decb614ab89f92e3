package fetch

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"time"

	"shardloom/internal/abi"
	"shardloom/internal/wire"
)

//go:wasmimport wasi:io/poll@0.2.0 [method]pollable.ready
func pollableReady(pollable uint32) bool

//go:wasmimport wasi:io/poll@0.2.0 poll
func poll(pollables *wire.Pollable, length uint32, answer *abi.Answer)

//go:wasmimport wasi:clocks/monotonic-clock@0.2.0 subscribe-duration
func subscribeDuration(nanoseconds uint64) uint32

// While the node is waited for, no goroutine runs and no timer of Go's fires. So a wait has pauses, and this is the longest time
// between two: by so much a timeout may be late.
const standstillMax = 10 * time.Millisecond

// awaited is what all goroutines wait for. Whoever waits in the node does so for all of it, so that none holds up another.
var awaited struct {
	sync.Mutex
	pollables []wire.Pollable
}

// wait lets other goroutines run until something can go on or the context ends, and drops the pollable.
func wait(ctx context.Context, pollable wire.Pollable) error {
	awaited.Lock()
	awaited.pollables = append(awaited.pollables, pollable)
	awaited.Unlock()
	defer func() {
		awaited.Lock()
		defer awaited.Unlock()
		awaited.pollables = slices.DeleteFunc(awaited.pollables, func(other wire.Pollable) bool { return other == pollable })
		pollable.Drop()
	}()
	// The first pauses are short: goroutines that hand each other work need several turns.
	for standstill := time.Duration(0); ; standstill = min(2*standstill+100*time.Microsecond, standstillMax) {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if pollableReady(uint32(pollable)) {
			return nil
		}
		if standstill > 0 {
			standStill(standstill)
		}
		runtime.Gosched()
	}
}

// standStill waits in the node until any goroutine can go on, at most for so long.
func standStill(longest time.Duration) {
	awaited.Lock()
	defer awaited.Unlock()
	abi.Begin()
	defer abi.End()
	clock := wire.Pollable(subscribeDuration(uint64(longest)))
	defer clock.Drop()
	all := append(awaited.pollables, clock)
	var answer abi.Answer
	poll(&all[0], uint32(len(all)), &answer)
}
