//go:build !wasip1

package host

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
)

// answerBytesMax is the most bytes of an answer, as on a node.
const answerBytesMax = 1 << 20

// IsAnswering is whether a handler under test answers the question of another call.
var IsAnswering atomic.Bool

// Answerer has the handler answer a question, which has begun; from is what the header says of who asks.
type Answerer func(key, method string, body []byte, from string) ([]byte, Outcome, error)

// Other answers for the objects of another workload.
type Other func(key, method string, body []byte) ([]byte, error)

// Telling is what the followers of an object were told.
type Telling struct {
	Key string
	// "event", "hint", "binary-event", "binary-hint" or "recheck".
	Kind  string
	Topic string
	// Empty for a recheck.
	Data string
}

// BeginQuestion begins a question of the test's own.
func (world *World) BeginQuestion(key, method string) { ask("question", key, method) }

// Ask puts a question to an object; an empty workload is this one.
func Ask(workload, key, method string, body []byte) ([]byte, error) {
	said, err := question("ask", orNone(workload), key, method, body)
	if err != nil {
		return nil, err
	}
	var answer []byte
	if len(said) > 0 && said[0] != nil {
		answer, err = Current().askOwn(key, method, slices.Clone(body), string(said[0]))
	} else {
		answer, err = Current().askOther(workload, key, method, body)
	}
	if err != nil {
		return nil, err
	}
	if len(answer) > answerBytesMax {
		return nil, &AskError{AskFailed, fmt.Sprintf("the query reply is %d bytes; the limit is %d", len(answer), answerBytesMax)}
	}
	// As on a node, the bytes are the asker's own.
	return append([]byte{}, answer...), nil
}

// askOwn has the handler of the call answer the question that has begun within it.
func (world *World) askOwn(key, method string, body []byte, from string) (answer []byte, err error) {
	outcome := raised
	IsAnswering.Store(true)
	defer func() {
		IsAnswering.Store(false)
		if trap := recover(); trap != nil {
			err = &AskError{AskFailed, fmt.Sprint("the handler trapped: ", trap)}
		}
		if _, failure := question("end", outcome); failure != nil {
			err = failure
		}
	}()
	defer BeginSQLCall()()
	answer, outcome, err = world.handler.Answer(key, method, body, from)
	return answer, err
}

// askOther panics where the test has not said what the workload answers: a handler could take an error for that workload's.
func (world *World) askOther(workload, key, method string, body []byte) ([]byte, error) {
	other, isSaid := world.Others[workload]
	if !isSaid {
		panic(fmt.Sprintf("no mock reply for the query to key %q of %s, method %q: add world.AnswersOf(%q, ...)",
			key, workload, method, workload))
	}
	answer, err := other(key, method, body)
	if err == nil {
		return answer, nil
	}
	if unanswered := (*AskError)(nil); errors.As(err, &unanswered) {
		return nil, unanswered
	}
	return nil, &AskError{AskDeclined, err.Error()}
}

// question is try for a line that begins or ends a question. An error is an [AskError].
func question(word string, values ...any) ([][]byte, error) {
	first, said := send(word, values...)
	if first != "ok" {
		return nil, &AskError{AskCase(first), string(said[0])}
	}
	return said, nil
}

// Publish tells followers once the call is committed.
func Publish(topic, data string) error { return tell("publish", topic, data) }

// Hint tells followers at once.
func Hint(topic, data string) error { return tell("hint", topic, data) }

// PublishBinary publishes a binary event after the call commits.
func PublishBinary(topic string, data []byte) error {
	return tell("publish-binary", topic, string(data))
}

// HintBinary sends a binary ephemeral event immediately.
func HintBinary(topic string, data []byte) error { return tell("hint-binary", topic, string(data)) }

// Recheck has followers checked again once the call is committed.
func Recheck(topic string) error { return tell("recheck", topic) }

// tell sends a line for followers. The answer "refused" says nothing against topic and data.
func tell(word string, values ...any) error {
	if first, said := send(word, values...); first != "ok" {
		return &Refusal{IsFault: first != "refused", Words: string(said[0])}
	}
	return nil
}

// Told is what followers were told since the last time.
func (world *World) Told() []Telling {
	var all []Telling
	for row := range slices.Chunk(ask("told"), 4) {
		all = append(all, Telling{string(row[0]), string(row[1]), string(row[2]), string(row[3])})
	}
	return all
}
