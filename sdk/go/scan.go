package shardloom

import "shardloom/internal/scan"

// ScanOption is an option of Scan and Range, for both the state and buckets.
type ScanOption = scan.Option

// Reverse starts a scan at the last key of its range, and reads in descending order.
func Reverse() ScanOption { return scan.Reverse() }

// Limit ends a scan after this many rows. Later rows are not read.
func Limit(rows int) ScanOption { return scan.Limit(rows) }
