package host

import (
	"errors"

	"shardloom/internal/abi"
)

//go:wasmimport shardloom:shard/store@0.1.0 get
func stateGet(key string, answer *abi.Answer)

//go:wasmimport shardloom:shard/store@0.1.0 set
func stateSet(key, value string, answer *abi.Answer)

//go:wasmimport shardloom:shard/store@0.1.0 delete
func stateDelete(key string, answer *abi.Answer)

//go:wasmimport shardloom:shard/ranges@0.1.0 scan
func rangesScan(isBucket bool, bucket, start string, hasEnd bool, end string, limit uint32, reverse bool, answer *abi.Answer)

//go:wasmimport shardloom:shard/expiry@0.1.0 set
func expirySet(isBucket bool, bucket, key, value string, after uint64, answer *abi.Answer)

//go:wasmimport shardloom:shard/erasure@0.1.0 erase
func erasureErase(answer *abi.Answer)

// Get reads a value of the state.
func Get(key string) ([]byte, bool) {
	abi.Begin()
	defer abi.End()
	var answer abi.Answer
	stateGet(key, &answer)
	if answer.Record().Byte(0) == 0 {
		return nil, false
	}
	return answer.Record().Bytes(4), true
}

// Set writes a value of the state.
func Set(key string, value []byte) error {
	return written(func(answer *abi.Answer) { stateSet(key, abi.View(value), answer) })
}

// Delete removes a key of the state.
func Delete(key string) error {
	return written(func(answer *abi.Answer) { stateDelete(key, answer) })
}

// SetFor writes a value that is gone so many milliseconds later: of the state, or of a bucket.
func SetFor(bucket *string, key string, value []byte, after uint64) error {
	name, isBucket := "", bucket != nil
	if isBucket {
		name = *bucket
	}
	return written(func(answer *abi.Answer) { expirySet(isBucket, name, key, abi.View(value), after, answer) })
}

// Erase has the object of the call erased.
func Erase() error { return written(func(answer *abi.Answer) { erasureErase(answer) }) }

// ScanRange reads a page of a bucket, or of the state if bucket is nil. An empty end is unbounded.
func ScanRange(bucket *string, start, end string, limit uint32, reverse bool) ([]Row, error) {
	name := ""
	if bucket != nil {
		name = *bucket
	}
	abi.Begin()
	defer abi.End()
	var answer abi.Answer
	rangesScan(bucket != nil, name, start, end != "", end, limit, reverse, &answer)
	record := answer.Record()
	if record.Byte(0) == 1 {
		return nil, errors.New(record.Text(4))
	}
	return readRows(record.List(4, 16)), nil
}

func readRows(records []abi.Record) []Row {
	rows := make([]Row, len(records))
	for i, record := range records {
		rows[i] = Row{Key: record.Text(0), Value: record.Bytes(8)}
	}
	return rows
}

// written makes a write, whose answer is nothing or a `store-error`.
func written(write func(*abi.Answer)) error {
	abi.Begin()
	defer abi.End()
	var answer abi.Answer
	write(&answer)
	record := answer.Record()
	if record.Byte(0) == 0 {
		return nil
	}
	switch record.Byte(4) {
	case 0:
		return fault(record.Text(8))
	case 1:
		return noRoom
	default:
		return isClosed
	}
}
