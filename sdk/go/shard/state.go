package shard

import (
	"iter"
	"time"

	"shardloom"
	"shardloom/internal/host"
	"shardloom/internal/scan"
)

// Get reads a value of the state; false where the key has none.
func Get(key string) ([]byte, bool) { return host.Get(key) }

// Set writes a value, over the one that the key may have.
func Set(key string, value []byte) error { return host.Set(key, value) }

// SetFor writes a value that is gone after a time. A later write of the key replaces the value and its time.
func SetFor(key string, value []byte, stays time.Duration) error {
	return host.SetFor(nil, key, value, uint64(max(stays.Milliseconds(), 0)))
}

// Delete removes a key and its value; it is no error where there is none.
func Delete(key string) error { return host.Delete(key) }

// Scan iterates in key order over the rows whose keys start with a prefix, fetching one page at a time. The options are
// [shardloom.Reverse] and [shardloom.Limit].
func Scan(prefix string, options ...shardloom.ScanOption) iter.Seq2[string, []byte] {
	return Range(prefix, scan.PrefixEnd(prefix), options...)
}

// Range is like [Scan], for the keys from start (inclusive) to end (exclusive). An empty end is unbounded.
func Range(start, end string, options ...shardloom.ScanOption) iter.Seq2[string, []byte] {
	rows := scan.Scan{Start: start, End: end}.Rows(options)
	return func(yield func(string, []byte) bool) {
		for row, err := range rows {
			// The only errors concern buckets and streamed responses, and a shard handler uses neither.
			if err != nil {
				panic(err)
			}
			if !yield(row.Key, row.Value) {
				return
			}
		}
	}
}
