package shardloom

import (
	"iter"
	"time"

	"shardloom/internal/host"
)

// Due is when a timer is due: [After], [At] or [Every].
type Due = host.Due

// After is once, in so much time.
func After(wait time.Duration) Due {
	return Due{Kind: host.After, Milliseconds: milliseconds(wait)}
}

// At is once, at a time by the cluster's clock; one that is past is due at once.
func At(when time.Time) Due {
	return Due{Kind: host.At, Milliseconds: uint64(max(when.UnixMilli(), 0))}
}

// Every is again and again, with so much time in between: at least 100 ms. If dates were missed, it runs once for all of them.
func Every(pause time.Duration) Due {
	return Due{Kind: host.Every, Milliseconds: milliseconds(pause)}
}

func milliseconds(duration time.Duration) uint64 { return uint64(max(duration.Milliseconds(), 0)) }

// Dates is when a timer runs that goes by the calendar: each night at three in Berlin, on the first of each month.
type Dates struct {
	// The time between two runs, such as "1 day", "2 weeks", "3 months", "90 minutes" or "P1D". Days and longer units keep the time
	// of day in the zone, through daylight saving. A month that is too short has its last day.
	Every string
	// The first date as the zone's clocks show it: "2031-03-01 03:00", "2031-03-01", or "03:00" for today's. Dates that are past are
	// left out.
	First string
	// A name from the IANA database, such as "Europe/Berlin" or "UTC".
	Zone string
}

// Timer is a timer as it is set.
type Timer struct {
	Name string
	// When it is due next; zero where it has failed so often that it was set aside.
	Due time.Time
	// The time between two runs; 0 where there is one run.
	Every  time.Duration
	Method string
	Body   []byte
}

// SetTimer has the workload call itself later, for the same key, in place of the timer that the key may have under this name. It is
// kept with what the call writes, or not at all, and is carried out once in effect.
//
// For a component of wasi:http the method is a path, which gets a POST.
func SetTimer(name string, due Due, method string, body []byte) error {
	return host.SetTimer(name, due, method, body)
}

// RepeatTimer is [SetTimer] for a timer that goes by the calendar.
func RepeatTimer(name string, dates Dates, method string, body []byte) error {
	return host.RepeatTimer(name, host.Dates(dates), method, body)
}

// CancelTimer removes a timer of the call's key; false where there is none of this name.
func CancelTimer(name string) (bool, error) { return host.CancelTimer(name) }

// Timers tells the timers of the call's key, by name.
func Timers() iter.Seq[Timer] {
	return func(yield func(Timer) bool) {
		for after := ""; ; {
			page := host.Timers(after, 1000)
			if len(page) == 0 {
				return
			}
			for _, timer := range page {
				if !yield(shown(timer)) {
					return
				}
			}
			after = page[len(page)-1].Name
		}
	}
}

func shown(timer host.Timer) Timer {
	out := Timer{
		Name:   timer.Name,
		Every:  time.Duration(timer.Every) * time.Millisecond,
		Method: timer.Method,
		Body:   timer.Body,
	}
	if timer.DueAt > 0 {
		out.Due = time.UnixMilli(int64(timer.DueAt))
	}
	return out
}
