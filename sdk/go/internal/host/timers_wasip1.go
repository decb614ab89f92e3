package host

import "shardloom/internal/abi"

//go:wasmimport shardloom:shard/timers@0.1.0 set
func timersSet(name string, kind uint32, due uint64, method, body string, answer *abi.Answer)

//go:wasmimport shardloom:shard/timers@0.1.0 cancel
func timersCancel(name string, answer *abi.Answer)

//go:wasmimport shardloom:shard/timers@0.1.0 list
func timersList(isAfter bool, after string, limit uint32, answer *abi.Answer)

//go:wasmimport shardloom:shard/calendar@0.1.0 repeat
func calendarRepeat(name, every, first, zone, method, body string, answer *abi.Answer)

//go:wasmimport shardloom:shard/messages@0.1.0 send
func messagesSend(isOther bool, workload, key, method, body string, answer *abi.Answer)

// SetTimer sets a timer of the call's key.
func SetTimer(name string, due Due, method string, body []byte) error {
	abi.Begin()
	defer abi.End()
	var answer abi.Answer
	timersSet(name, uint32(due.Kind), due.Milliseconds, method, abi.View(body), &answer)
	return refused(answer.Record(), 2)
}

// RepeatTimer sets a timer of the call's key that goes by the calendar.
func RepeatTimer(name string, dates Dates, method string, body []byte) error {
	abi.Begin()
	defer abi.End()
	var answer abi.Answer
	calendarRepeat(name, dates.Every, dates.First, dates.Zone, method, abi.View(body), &answer)
	return refused(answer.Record(), 2)
}

// CancelTimer removes a timer of the call's key; false where there is none.
func CancelTimer(name string) (bool, error) {
	abi.Begin()
	defer abi.End()
	var answer abi.Answer
	timersCancel(name, &answer)
	if err := refused(answer.Record(), 2); err != nil {
		return false, err
	}
	return answer.Record().Byte(4) == 1, nil
}

// Timers reads a page of the timers of the call's key, by name; an empty name is before all.
func Timers(after string, limit uint32) []Timer {
	abi.Begin()
	defer abi.End()
	var answer abi.Answer
	timersList(after != "", after, limit, &answer)
	records := answer.Record().List(0, 56)
	timers := make([]Timer, len(records))
	for i, record := range records {
		timer := Timer{Name: record.Text(0), Method: record.Text(40), Body: record.Bytes(48)}
		if record.Byte(8) == 1 {
			timer.DueAt = record.Long(16)
		}
		if record.Byte(24) == 1 {
			timer.Every = record.Long(32)
		}
		timers[i] = timer
	}
	return timers
}

// Send sends a message; an empty workload is this one.
func Send(workload, key, method string, body []byte) error {
	abi.Begin()
	defer abi.End()
	var answer abi.Answer
	messagesSend(workload != "", workload, key, method, abi.View(body), &answer)
	return refused(answer.Record(), 3)
}

// refused reads a `timer-error` or a `message-error`: so many cases that have words, then those for want of room and of time.
func refused(record abi.Record, worded byte) error {
	if record.Byte(0) == 0 {
		return nil
	}
	switch kind := record.Byte(4); {
	case kind < worded:
		return fault(record.Text(8))
	case kind == worded:
		return noRoom
	default:
		return isClosed
	}
}
