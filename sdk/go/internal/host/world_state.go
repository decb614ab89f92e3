//go:build !wasip1

package host

import (
	"slices"
	"strconv"
)

// write asks for a change that takes room.
func write(word string, values ...any) ([][]byte, error) {
	if Current().IsFull {
		return nil, noRoom
	}
	return try(word, values...)
}

func failure(_ [][]byte, err error) error { return err }

// Get reads a value of the state.
func Get(key string) ([]byte, bool) {
	value := ask("get", nil, key)[0]
	return value, value != nil
}

// Set writes a value of the state.
func Set(key string, value []byte) error { return failure(write("set", nil, key, value)) }

// Delete removes a key of the state.
func Delete(key string) error { return failure(try("delete", nil, key)) }

// SetFor writes a value that is gone so many milliseconds later: of the state, or of a bucket.
func SetFor(bucket *string, key string, value []byte, after uint64) error {
	var name any
	if bucket != nil {
		name = *bucket
	}
	return failure(write("set-for", name, key, value, after))
}

// Erase has the object of the call erased.
func Erase() error { return failure(try("erase")) }

// ScanRange reads a page of a bucket, or of the state if bucket is nil. An empty end is unbounded.
func ScanRange(bucket *string, start, end string, limit uint32, reverse bool) ([]Row, error) {
	var name any
	if bucket != nil {
		name = *bucket
	}
	values, err := try("scan-range", name, start, orNone(end), limit, reverse)
	return readRows(values), err
}

func readRows(values [][]byte) []Row {
	var rows []Row
	for row := range slices.Chunk(values, 2) {
		rows = append(rows, Row{string(row[0]), row[1]})
	}
	return rows
}

// BucketGet reads a value of a bucket; nil where there is none.
func BucketGet(bucket, key string) ([]byte, error) {
	said, err := try("get", bucket, key)
	if err != nil {
		return nil, err
	}
	return said[0], nil
}

// BucketSet writes a value of a bucket.
func BucketSet(bucket, key string, value []byte) error {
	return failure(write("set", bucket, key, value))
}

// BucketDelete removes a key of a bucket.
func BucketDelete(bucket, key string) error { return failure(try("delete", bucket, key)) }

// BucketKeys reads a page of the keys of a bucket, the first one without a cursor, and gives the cursor of the next one; nil where there is none.
func BucketKeys(bucket string, cursor *uint64) (keys []string, next *uint64, err error) {
	world := Current()
	var last any
	if cursor != nil {
		last = world.pages[*cursor]
	}
	said, err := try("keys", bucket, last)
	if err != nil {
		return nil, nil, err
	}
	for _, key := range said[1:] {
		keys = append(keys, string(key))
	}
	if said[0] != nil {
		page := uint64(len(world.pages))
		world.pages, next = append(world.pages, string(said[0])), &page
	}
	return keys, next, nil
}

// BucketIncrement adds to a number of a bucket, and gives the sum.
func BucketIncrement(bucket, key string, delta int64) (int64, error) {
	said, err := write("add", bucket, key, delta)
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(string(said[0]), 10, 64)
}

// SetTimer sets a timer of the call's key.
func SetTimer(name string, due Due, method string, body []byte) error {
	kind := [...]string{After: "after", At: "at", Every: "every"}[due.Kind]
	return writeTimer("set-timer", name, kind, due.Milliseconds, method, body)
}

// RepeatTimer sets a timer of the call's key that goes by the calendar.
func RepeatTimer(name string, dates Dates, method string, body []byte) error {
	return writeTimer("repeat-timer", name, dates.Every, dates.First, dates.Zone, method, body)
}

// writeTimer sets a timer, whose calls go to the handler that runs.
func writeTimer(word, name string, values ...any) error {
	_, err := write(word, append([]any{name}, values...)...)
	if world := Current(); err == nil {
		world.callers[[2]string{world.key, "timer " + name}] = world.handler.Call
	}
	return err
}

// CancelTimer removes a timer of the call's key; false where there is none.
func CancelTimer(name string) (bool, error) {
	said, err := try("cancel-timer", name)
	return err == nil && string(said[0]) == "true", err
}

// Timers reads a page of the timers of the call's key, by name; an empty name is before all.
func Timers(after string, limit uint32) []Timer {
	var timers []Timer
	for row := range slices.Chunk(ask("timers", nil, orNone(after), limit), 5) {
		timers = append(timers, Timer{string(row[0]), number(row[1]), number(row[2]), string(row[3]), row[4]})
	}
	return timers
}

// Send sends a message; an empty workload is this one.
func Send(workload, key, method string, body []byte) error {
	_, err := write("send", orNone(workload), key, method, body)
	if world := Current(); err == nil && (workload == "" || workload == world.Place.Workload) {
		world.callers[[2]string{key, ""}] = world.handler.Call
	}
	return err
}

// Here tells where the guest runs.
func Here() Place { return Current().Place }

// Setting reads a setting of the deployment.
func Setting(name string) (string, bool) {
	text, is := Current().Settings[name]
	return text, is
}

// Log writes a line into the node's log.
func Log(level uint32, context, text string) {
	world := Current()
	world.Lines = append(world.Lines, Line{level, context, text})
}
