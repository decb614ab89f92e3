package web

import (
	"iter"
	"time"

	"shardloom"
	"shardloom/internal/host"
	"shardloom/internal/scan"
)

// Bucket is a part of the state, by its name: values under keys of text.
//
// In object scope, each key has its own buckets. In shard scope, all keys of a shard share them,
// so put the request's key in the name, as in Bucket("cart/" + owner).
type Bucket string

// Get reads a value; nil where the key has none.
func (bucket Bucket) Get(key string) ([]byte, error) { return host.BucketGet(string(bucket), key) }

// Set writes a value, over the one that the key may have.
func (bucket Bucket) Set(key string, value []byte) error {
	return host.BucketSet(string(bucket), key, value)
}

// SetFor writes a value that is gone after a time. A component that does runs on Shardloom alone.
func (bucket Bucket) SetFor(key string, value []byte, stays time.Duration) error {
	name := string(bucket)
	return host.SetFor(&name, key, value, uint64(max(stays.Milliseconds(), 0)))
}

// Delete removes a key and its value; it is no error where there is none.
func (bucket Bucket) Delete(key string) error { return host.BucketDelete(string(bucket), key) }

// Increment adds to a number, which is 0 at first, and gives the sum.
func (bucket Bucket) Increment(key string, delta int64) (int64, error) {
	return host.BucketIncrement(string(bucket), key, delta)
}

// Row is a key of a bucket, and its value.
type Row = host.Row

// Scan iterates in key order over the rows whose keys start with a prefix, fetching one page at a time. The options are
// [shardloom.Reverse] and [shardloom.Limit]. An error ends the iteration. Scans work only on Shardloom.
func (bucket Bucket) Scan(prefix string, options ...shardloom.ScanOption) iter.Seq2[Row, error] {
	return bucket.Range(prefix, scan.PrefixEnd(prefix), options...)
}

// Range is like [Bucket.Scan], for the keys from start (inclusive) to end (exclusive). An empty end is unbounded.
func (bucket Bucket) Range(start, end string, options ...shardloom.ScanOption) iter.Seq2[Row, error] {
	name := string(bucket)
	return scan.Scan{Bucket: &name, Start: start, End: end}.Rows(options)
}

// Keys reads all keys, page by page. An error is the last thing that it gives.
func (bucket Bucket) Keys() iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		for cursor := (*uint64)(nil); ; {
			keys, next, err := host.BucketKeys(string(bucket), cursor)
			if err != nil {
				yield("", err)
				return
			}
			for _, key := range keys {
				if !yield(key, nil) {
					return
				}
			}
			if next == nil {
				return
			}
			cursor = next
		}
	}
}
