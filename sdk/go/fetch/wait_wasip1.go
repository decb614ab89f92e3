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

// While the guest blocks in the node, no goroutine runs and no Go timer fires, so it wakes up periodically. Each
// wake-up counts towards the call's CPU limit, so the interval grows with the time since the last I/O.
const (
	// The interval while I/O is frequent, which is also how late a timer can be.
	busyInterval = 10 * time.Millisecond
	// The longest interval. It keeps a wait of 15 minutes under 4,000 wake-ups.
	idleInterval = 250 * time.Millisecond
	// The ratio of idle time to interval, which keeps a timer's delay small relative to the wait.
	idleRatio = 16
)

// awaited is what all goroutines wait for. Whoever waits in the node does so for all of it, so that none holds up another.
var awaited struct {
	sync.Mutex
	pollables []wire.Pollable
	// The time at which a wait last started or ended.
	lastActivity time.Time
}

// wait lets other goroutines run until something can go on or the context ends, and drops the pollable.
func wait(ctx context.Context, pollable wire.Pollable) error {
	awaited.Lock()
	awaited.pollables = append(awaited.pollables, pollable)
	awaited.lastActivity = time.Now()
	awaited.Unlock()
	defer func() {
		awaited.Lock()
		defer awaited.Unlock()
		awaited.pollables = slices.DeleteFunc(awaited.pollables, func(other wire.Pollable) bool { return other == pollable })
		awaited.lastActivity = time.Now()
		pollable.Drop()
	}()
	// The first pauses are short: goroutines that hand each other work need several turns.
	for standstill := time.Duration(0); ; standstill = min(2*standstill+100*time.Microsecond, longestStandstill(ctx)) {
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

// longestStandstill returns how long the guest may block before it lets goroutines and timers run.
func longestStandstill(ctx context.Context) time.Duration {
	awaited.Lock()
	defer awaited.Unlock()
	now := time.Now()
	interval := min(now.Sub(awaited.lastActivity)/idleRatio, idleInterval)
	if deadline, hasDeadline := ctx.Deadline(); hasDeadline {
		interval = min(interval, deadline.Sub(now))
	}
	return max(interval, busyInterval)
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
