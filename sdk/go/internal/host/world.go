//go:build !wasip1

package host

import (
	"fmt"
	"slices"
	"sync"
	"time"
)

// The most calls of one delivery: messages that always send others would keep a test from ending.
const callsMax = 10_000

// Outcome is how a call has ended.
type Outcome string

// The outcomes. What is refused is not wanted; what has failed may succeed another time.
const (
	Done    Outcome = "done"
	Refused Outcome = "refused"
	Failed  Outcome = "failed"
	// The handler has panicked: the test hears of it, and finds all as it was.
	raised Outcome = "raised"
)

// Caller makes the call of a timer or a message, which has begun; from is what the header says of who calls.
type Caller func(key, method string, body []byte, from string)

// Handler is how the handler of a call is reached again: by its timers and messages, and by its questions.
type Handler struct {
	Call   Caller
	Answer Answerer
}

// Line is one of the log.
type Line struct {
	Level         uint32
	Context, Text string
}

// Message is one that was sent and not carried out.
type Message struct {
	// Who has sent it.
	FromWorkload, FromKey string
	// The workload and the key that it is for.
	Workload, Key string
	Method        string
	Body          []byte
}

// World is what a handler under test can ask for beside its state.
type World struct {
	Place    Place
	Settings map[string]string
	Lines    []Line
	// IsFull is whether writes are refused for want of room.
	IsFull bool
	// Others answer for other workloads, by their names.
	Others map[string]Other

	// The last keys of the pages that have a next one, by its cursor.
	pages []string
	// The call under way: its key, and how its handler is called.
	key     string
	handler Handler
	// The handlers that have set timers, by key and sender, and that have sent messages, by the key that they are for.
	callers map[[2]string]Caller
	// The schema that the test host last received.
	schema *Schema
}

// Current is the world that guests ask.
var Current = sync.OnceValue(func() *World {
	world := &World{}
	world.Reset()
	return world
})

// Reset forgets everything.
func (world *World) Reset() {
	said := ask("reset")
	place := Place{Shard: 7, ShardCount: 1024, Epoch: 3, Node: "00000000000000aa", Workload: string(said[0]), Version: 1}
	*world = World{Place: place, Settings: map[string]string{}, Others: map[string]Other{}, callers: map[[2]string]Caller{}}
	for setting := range slices.Chunk(said[1:], 2) {
		world.Settings[string(setting[0])] = string(setting[1])
	}
}

// Now is what the clock of the world shows.
func Now() time.Time { return time.UnixMilli(int64(number(ask("now")[0]))) }

// Begin begins a call of the test's own.
func (world *World) Begin(key, method string) { ask("begin", key, method) }

// Turn has a handler carry out a call or a question that has begun. It panics where a question has written.
func (world *World) Turn(key string, again Handler, run func() Outcome) {
	outcome := raised
	world.key, world.handler = key, again
	defer func() {
		world.key, world.handler = "", Handler{}
		ask("end", outcome)
	}()
	defer world.enter()()
	defer BeginSQLCall()()
	outcome = run()
}

// Advance lets time pass, and makes the calls of the timers that become due meanwhile, in their order.
func (world *World) Advance(span time.Duration) {
	until := Now().Add(span).UnixMilli()
	for call := ask("next-timer", until); len(call) > 0; call = ask("next-timer", until) {
		world.carryOut(call, string(call[3]))
	}
}

// Deliver makes the calls of the messages to keys of this workload, in their order, and of those that they send it in turn.
func (world *World) Deliver() {
	ask("try-messages-again")
	for calls := 0; ; calls++ {
		call := ask("next-message")
		if len(call) == 0 {
			return
		}
		if calls == callsMax {
			ask("end", raised)
			panic(fmt.Sprintf("%d messages were processed and more are pending: check for a message loop", callsMax))
		}
		world.carryOut(call, "")
	}
}

func (world *World) carryOut(call [][]byte, timer string) {
	key := string(call[0])
	world.callers[[2]string{key, timer}](key, string(call[1]), call[2], string(call[3]))
}

// Messages are those that were sent and not carried out, in their order.
func (world *World) Messages() []Message {
	var messages []Message
	for row := range slices.Chunk(ask("messages"), 5) {
		messages = append(messages, Message{
			FromWorkload: world.Place.Workload, FromKey: string(row[4]),
			Workload: string(row[0]), Key: string(row[1]), Method: string(row[2]), Body: row[3],
		})
	}
	return messages
}
