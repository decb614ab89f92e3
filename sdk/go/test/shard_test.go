// Package test has what the SDK promises, on `shardloom test-host`.
package test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"shardloom"
	"shardloom/shard"
	"shardloom/world"
)

// answering makes a call whose work is a function.
func answering(work func() error) shard.Answer {
	return func(*shard.Request) (shard.Reply, error) { return shard.Reply{}, work() }
}

func TestWritesStayOnlyWhereACallIsAnswered(t *testing.T) {
	world.Reset()
	keep := answering(func() error { return shard.Set("row", []byte("kept")) })
	if _, err := world.Call(keep, "ada", "", ""); err != nil {
		t.Fatal(err)
	}
	fail := answering(func() error { return errors.Join(shard.Set("row", []byte("lost")), errors.New("no")) })
	_, err := world.Call(fail, "ada", "", "")
	var failure *shard.Failure
	if !errors.As(err, &failure) || failure.Kind != shard.IsFailed || failure.Text != "no" {
		t.Errorf("the caller hears %v", err)
	}
	read := answering(func() error {
		if value, is := shard.Get("row"); !is || string(value) != "kept" {
			t.Errorf("the row has %q", value)
		}
		return nil
	})
	world.Call(read, "ada", "", "")
}

func TestAWriteOverABoundIsTheCallersFaultAndAFullShardIsNot(t *testing.T) {
	world.Reset()
	long := answering(func() error { return shard.Set(strings.Repeat("k", 1025), nil) })
	_, err := world.Call(long, "ada", "", "")
	if failure := shard.FailureOf(err); failure.Kind != shard.IsInvalid || !strings.Contains(failure.Text, "1025") {
		t.Errorf("a long key: %v", err)
	}
	world.Fill(true)
	_, err = world.Call(answering(func() error { return shard.Set("row", nil) }), "ada", "", "")
	if failure := shard.FailureOf(err); failure.Kind != shard.IsFailed {
		t.Errorf("a full shard: %v", err)
	}
}

func TestRowsAreReadInOrderByTheirPrefix(t *testing.T) {
	world.Reset()
	world.Call(answering(func() error {
		for _, key := range []string{"a/2", "b", "a/1", "a\xff", "\xff\xff"} {
			if err := shard.Set(key, nil); err != nil {
				return err
			}
		}
		for prefix, expected := range map[string][]string{
			"a/":   {"a/1", "a/2"},
			"\xff": {"\xff\xff"},
			"":     {"a/1", "a/2", "a\xff", "b", "\xff\xff"},
		} {
			var keys []string
			for key := range shard.Scan(prefix) {
				keys = append(keys, key)
			}
			if !slices.Equal(keys, expected) {
				t.Errorf("%q has %q", prefix, keys)
			}
		}
		return nil
	}), "ada", "", "")
}

func TestANightlyTimerKeepsItsHourThroughDaylightSaving(t *testing.T) {
	world.Reset()
	var runs []string
	answer := shard.Methods{
		"start": func(request *shard.Request) (shard.Reply, error) {
			dates := shardloom.Dates{Every: "1 day", First: "2030-03-30 03:00", Zone: string(request.Body)}
			return shard.Reply{}, shardloom.RepeatTimer("nightly", dates, "report", []byte("due"))
		},
		"report": func(request *shard.Request) (shard.Reply, error) {
			runs = append(runs, string(request.Body)+shardloom.Now().UTC().Format(" 01-02 15:04"))
			return shard.Reply{}, nil
		},
	}.Answer
	if _, err := world.Call(answer, "key", "start", "Europe/Nowhere"); err == nil || !strings.Contains(err.Error(), "Europe/Nowhere") {
		t.Errorf("of an unknown zone the caller hears %v", err)
	}
	if _, err := world.Call(answer, "key", "start", "Europe/Berlin"); err != nil {
		t.Fatal(err)
	}
	world.Advance(90 * 24 * time.Hour)
	if !slices.Equal(runs, []string{"due 03-30 02:00", "due 03-31 01:00"}) {
		t.Errorf("it ran at %q", runs)
	}
}

func TestTimersFireByTheClockOfTheTestAndValuesExpire(t *testing.T) {
	world.Reset()
	answer := shard.Methods{
		"hold": answering(func() error {
			return errors.Join(
				shard.SetFor("seat", []byte("ada"), time.Minute),
				shardloom.SetTimer("release", shardloom.After(time.Hour), "release", []byte("12A")),
			)
		}),
		"release": func(request *shard.Request) (shard.Reply, error) {
			if _, is := shard.Get("seat"); is {
				t.Error("the seat is still there")
			}
			return shard.Reply{Body: request.Body}, nil
		},
	}.Answer
	if _, err := world.Call(answer, "flight", "hold", ""); err != nil {
		t.Fatal(err)
	}
	if timers := world.Timers("flight"); len(timers) != 1 || !timers[0].Due.Equal(world.Now().Add(time.Hour)) {
		t.Errorf("there are %v", timers)
	}
	if early := world.Advance(59 * time.Minute); len(early) != 0 {
		t.Errorf("too early: %v", early)
	}
	ended := world.Advance(time.Minute)
	if now := shardloom.Now().UTC().Format(time.DateTime); now != "2030-01-01 01:00:00" {
		t.Errorf("a handler's clock shows %s", now)
	}
	if len(ended) != 1 || string(ended[0].Reply.Body) != "12A" {
		t.Errorf("it ended with %v", ended)
	}
	if timers := world.Timers("flight"); len(timers) != 0 {
		t.Errorf("there are still %v", timers)
	}
}

func TestAMessageTellsWhoHasSentIt(t *testing.T) {
	world.Reset()
	var from shardloom.Sender
	answer := shard.Methods{
		"pay": func(request *shard.Request) (shard.Reply, error) {
			return shard.Reply{}, shardloom.Send("bob", "receive", request.Body)
		},
		"receive": func(request *shard.Request) (shard.Reply, error) {
			from, _ = request.Sender()
			return shard.Reply{}, nil
		},
	}.Answer
	world.Call(answer, "ada/ü", "pay", "3")
	if messages := world.Messages(); len(messages) != 1 || messages[0].Key != "bob" {
		t.Errorf("there are %v", messages)
	}
	if ended := world.Deliver(); len(ended) != 1 || ended[0].Err != nil {
		t.Errorf("it ended with %v", ended)
	}
	if from != (shardloom.Sender{Workload: "test", Key: "ada/ü"}) {
		t.Errorf("it came from %v", from)
	}
}

func TestALineOfTheLogHasItsAttributes(t *testing.T) {
	world.Reset()
	shardloom.Logger("shop").With("user", "ada").WithGroup("cart").Info("paid", "items", 3)
	if lines := world.Logged(); !slices.Equal(lines, []string{"shop: paid user=ada cart.items=3"}) {
		t.Errorf("it has %q", lines)
	}
}
