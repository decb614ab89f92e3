package test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"shardloom"
	"shardloom/internal/host"
	"shardloom/internal/scan"
	"shardloom/shard"
	"shardloom/web"
	"shardloom/world"
)

func TestScansRunInBothDirections(t *testing.T) {
	world.Reset()
	const bucket = web.Bucket("b")
	all := []string{"", "m."}
	for number := range 1100 {
		all = append(all, fmt.Sprintf("m/%04d", number))
	}
	all = append(all, "m0")
	for _, key := range all {
		if shard.Set(key, nil) != nil || bucket.Set(key, nil) != nil {
			t.Fatalf("cannot set %q", key)
		}
	}
	descending := slices.Clone(all)
	slices.Reverse(descending)
	check := func(prefix string, expected []string, options ...shardloom.ScanOption) {
		t.Helper()
		var stateKeys, bucketKeys []string
		for key := range shard.Scan(prefix, options...) {
			stateKeys = append(stateKeys, key)
		}
		for row, err := range bucket.Scan(prefix, options...) {
			if err != nil {
				t.Fatal(err)
			}
			bucketKeys = append(bucketKeys, row.Key)
		}
		if !slices.Equal(stateKeys, expected) || !slices.Equal(bucketKeys, expected) {
			t.Errorf("the state has %q, and the bucket has %q", stateKeys, bucketKeys)
		}
	}
	check("", all)
	check("", descending, shardloom.Reverse())
	check("m/", descending[1:21], shardloom.Reverse(), shardloom.Limit(20))
	check("m/", all[2:1052], shardloom.Limit(1050))
	check("m/", nil, shardloom.Limit(0))
	check("n", nil, shardloom.Reverse())
}

func TestLimitBoundsTheRowsRequested(t *testing.T) {
	var requests []uint32
	t.Cleanup(func() { scan.ReadPage = host.ScanRange })
	scan.ReadPage = func(_ *string, _, _ string, limit uint32, _ bool) ([]host.Row, error) {
		requests = append(requests, limit)
		return make([]host.Row, limit), nil
	}
	for range (scan.Scan{}).Rows([]scan.Option{shardloom.Limit(1020)}) {
	}
	if !slices.Equal(requests, []uint32{1000, 20}) {
		t.Errorf("requested %v rows", requests)
	}
}

func TestBucketScanReportsErrors(t *testing.T) {
	world.Reset()
	var failure error
	for _, failure = range web.Bucket(strings.Repeat("b", 256)).Scan("") {
	}
	if failure == nil || !strings.Contains(failure.Error(), "the bucket name is 256 bytes") {
		t.Errorf("got %v", failure)
	}
}
