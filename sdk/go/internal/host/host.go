// Package host is what the node that runs a guest does for it. On WebAssembly it asks the node; elsewhere, as in tests, it asks
// `shardloom test-host`.
package host

import (
	"errors"
	"strconv"
	"sync/atomic"
)

// IsCalling is whether a handler under test runs.
var IsCalling atomic.Bool

// AtCallEnd, if set, runs after a shard handler returns.
var AtCallEnd func()

// ErrNoConnections is what a handler hears that tries to open one.
var ErrNoConnections = errors.New(`components cannot open connections: import _ "shardloom/fetch", and set Client.Transport to nil or fetch.Transport`)

// Place is where and as what a guest runs.
type Place struct {
	// The shard whose requests the instance gets, and how many there are.
	Shard, ShardCount uint32
	// The epoch under which the node owns the shard.
	Epoch uint64
	// The node's id.
	Node string
	// The name and the version under which the component is deployed.
	Workload string
	Version  uint64
}

// Row is a key of the state with its value.
type Row struct {
	Key   string
	Value []byte
}

// Due is when a timer is due.
type Due struct {
	Kind DueKind
	// Milliseconds: those until then, since 1970, or between two runs.
	Milliseconds uint64
}

// DueKind tells how a time is meant.
type DueKind uint32

// The kinds, numbered as in `timers.wit`.
const (
	After DueKind = iota
	At
	Every
)

// Dates is when a timer runs that goes by the calendar, as in `calendar.wit`.
type Dates struct{ Every, First, Zone string }

// Timer is one as it is set.
type Timer struct {
	Name string
	// When it is due next, in milliseconds since 1970; 0 where it was set aside.
	DueAt uint64
	// The milliseconds between two runs; 0 where there is one.
	Every  uint64
	Method string
	Body   []byte
}

// Refusal is why the node does not take a write. The call goes on without it.
type Refusal struct {
	// IsFault is whether the guest has asked for something that can never be, and not for want of room.
	IsFault bool
	Words   string
}

func (refusal *Refusal) Error() string { return refusal.Words }

// AskError is why a question has no answer. The call goes on.
type AskError struct {
	Case  AskCase
	Words string
}

// Error is the case and the words, as in "declined: there is no such item".
func (err *AskError) Error() string { return string(err.Case) + ": " + err.Words }

// AskCase tells what kind of reason an [AskError] has.
type AskCase string

// The cases, named as in `questions.wit`.
const (
	AskInvalid  AskCase = "invalid"
	AskRefused  AskCase = "refused"
	AskDeclined AskCase = "declined"
	AskFailed   AskCase = "failed"
)

var (
	noRoom   = &Refusal{Words: "this shard has no room for more keys"}
	isClosed = &Refusal{Words: "cannot write after the reply has started"}
)

func fault(words string) *Refusal { return &Refusal{IsFault: true, Words: words} }

// add reads a number of a bucket, which is 0 where there is nothing, and adds to it.
func add(kept []byte, delta int64) (number, sum int64, err error) {
	if kept != nil {
		if number, err = strconv.ParseInt(string(kept), 10, 64); err != nil {
			return 0, 0, errors.New("the stored value is not a decimal integer in the supported range")
		}
	}
	if sum = number + delta; (sum > number) != (delta > 0) {
		return 0, 0, errors.New("the sum would overflow 64 bits")
	}
	return number, sum, nil
}
