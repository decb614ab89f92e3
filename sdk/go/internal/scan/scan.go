// Package scan reads a range of rows page by page, in either direction. The state and buckets share it.
package scan

import (
	"iter"
	"math"

	"shardloom/internal/host"
)

// pageRows is the host's maximum number of rows per page.
const pageRows = 1000

// ReadPage reads from the host. A test replaces it to count the rows.
var ReadPage = host.ScanRange

// Scan describes a scan. A nil Bucket is the state, and an empty End is unbounded.
type Scan struct {
	Bucket     *string
	Start, End string

	limit   int
	reverse bool
}

// Option changes the direction or the limit of a scan.
type Option func(*Scan)

// Reverse reads in descending order.
func Reverse() Option {
	return func(scan *Scan) { scan.reverse = true }
}

// Limit ends a scan after this many rows.
func Limit(rows int) Option {
	return func(scan *Scan) { scan.limit = rows }
}

// Rows returns an iterator that never requests more rows than the limit still allows. An error ends it.
func (scan Scan) Rows(options []Option) iter.Seq2[host.Row, error] {
	scan.limit = math.MaxInt
	for _, option := range options {
		option(&scan)
	}
	return func(yield func(host.Row, error) bool) {
		for unread := scan; unread.limit > 0; {
			page, err := ReadPage(scan.Bucket, unread.Start, unread.End, uint32(min(unread.limit, pageRows)), scan.reverse)
			if err != nil {
				yield(host.Row{}, err)
				return
			}
			for _, row := range page {
				if !yield(row, nil) {
					return
				}
			}
			if len(page) == 0 {
				return
			}
			unread.limit -= len(page)
			switch last := page[len(page)-1].Key; {
			case !scan.reverse:
				unread.Start = last + "\x00"
			case last == unread.Start:
				// The range is exhausted. An empty key as the end would restart the scan.
				return
			default:
				unread.End = last
			}
		}
	}
}

// PrefixEnd returns the first key after all keys with the prefix, or "" if there is none.
func PrefixEnd(prefix string) string {
	for last := len(prefix) - 1; last >= 0; last-- {
		if prefix[last] < 0xff {
			return prefix[:last] + string([]byte{prefix[last] + 1})
		}
	}
	return ""
}
