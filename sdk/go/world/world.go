//go:build !wasip1

// Package world is the host for tests of workloads without a cluster, by `go test`. `shardloom test-host` keeps the state, by the rules of a
// cluster and what the project's shardloom.toml says.
//
// Its clock stands still but for [Advance], and messages wait for [Deliver].
package world

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"time"

	"shardloom"
	"shardloom/internal/host"
	"shardloom/internal/hosts"
	"shardloom/shard"
	// It keeps handlers of both styles from opening connections.
	_ "shardloom/web"
)

// Message is one that was sent and not carried out.
type Message = host.Message

// Ended is how the call of a timer or of a message has ended.
type Ended struct {
	// Of a shard handler: its reply, or why it has refused.
	Reply shard.Reply
	Err   error
	// Of a component of wasi:http.
	Response *httptest.ResponseRecorder
}

// What the calls of timers and messages have ended with, until somebody asks.
var ended []Ended

// The handler's package begins after this one, and is to find what it finds on a node.
func init() {
	time.Local = time.UTC
	// Where `shardloom test-host` does not start, the first test that needs it says so.
	defer func() { _ = recover() }()
	host.Current().ShowSettings()
}

// Reset forgets everything.
func Reset() {
	host.Current().Reset()
	hosts.Reset()
	ended = nil
}

// Set has the deployment have a setting. Calls find it among their environment variables, too.
func Set(name, text string) { host.Current().Settings[name] = text }

// Fill has the world refuse writes for want of room, or take them again.
func Fill(isFull bool) { host.Current().IsFull = isFull }

// Logged tells what was logged, each line with its context before it.
func Logged() []string {
	var lines []string
	for _, line := range host.Current().Lines {
		lines = append(lines, line.Context+": "+line.Text)
	}
	return lines
}

// Now is what the clock of the world shows.
func Now() time.Time { return host.Now() }

// Call makes a call as the host does: all of its writes are kept, or none. An error is what the caller hears.
func Call(answer shard.Answer, key, method, body string, headers ...shard.Header) (shard.Reply, error) {
	host.Current().Begin(key, method)
	return handle(answer, &shard.Request{Key: key, Method: method, Headers: headers, Body: []byte(body)})
}

func handle(answer shard.Answer, request *shard.Request) (shard.Reply, error) {
	again := func(key, method string, body []byte, from string) {
		headers := []shard.Header{{Name: shardloom.FromHeader, Value: from}}
		reply, err := handle(answer, &shard.Request{Key: key, Method: method, Headers: headers, Body: body})
		ended = append(ended, Ended{Reply: reply, Err: err})
	}
	var reply shard.Reply
	var err error
	host.Current().Turn(request.Key, host.Handler{Call: again, Answer: answererOf(answer)}, func() host.Outcome {
		if reply, err = answer(request); err != nil {
			return host.Refused
		}
		return host.Done
	})
	if err != nil {
		return shard.Reply{}, shard.FailureOf(err)
	}
	return reply, nil
}

// Request has a component of wasi:http answer as the host does: a response of 5xx takes back what was written. Its key is the first
// part of the path.
func Request(handler http.Handler, method, target, body string) *httptest.ResponseRecorder {
	return RequestOf(handler, httptest.NewRequest(method, target, strings.NewReader(body)))
}

// RequestOf is [Request] of one that was made before, with headers of its own.
func RequestOf(handler http.Handler, request *http.Request) *httptest.ResponseRecorder {
	key := keyOf(request)
	host.Current().Begin(key, request.Method)
	return respond(handler, key, request, http.StatusInternalServerError)
}

// keyOf is the first part of the path.
func keyOf(request *http.Request) string {
	first, _, _ := strings.Cut(strings.TrimPrefix(request.URL.EscapedPath(), "/"), "/")
	key, err := url.PathUnescape(first)
	if err != nil {
		panic(err)
	}
	return key
}

func respond(handler http.Handler, key string, request *http.Request, keptBelow int) *httptest.ResponseRecorder {
	again := func(key, method string, body []byte, from string) {
		request := httptest.NewRequest(http.MethodPost, "/"+strings.TrimPrefix(method, "/"), bytes.NewReader(body))
		request.Header.Set(shardloom.FromHeader, from)
		response := respond(handler, key, request, http.StatusBadRequest)
		ended = append(ended, Ended{Response: response})
	}
	response := httptest.NewRecorder()
	host.Current().Turn(key, host.Handler{Call: again, Answer: responderOf(handler)}, func() host.Outcome {
		handler.ServeHTTP(response, request)
		switch {
		case response.Code < keptBelow:
			return host.Done
		case response.Code < http.StatusInternalServerError:
			return host.Refused
		default:
			return host.Failed
		}
	})
	return response
}

// Timers tells the timers that a key has, by name.
func Timers(key string) []shardloom.Timer {
	var timers []shardloom.Timer
	host.Current().Begin(key, "")
	host.Current().Turn(key, host.Handler{}, func() host.Outcome {
		for timer := range shardloom.Timers() {
			timers = append(timers, timer)
		}
		return host.Done
	})
	return timers
}

// Advance lets time pass, and makes the calls of the timers that become due meanwhile, in their order; what has expired is gone. It
// says how the calls have ended. One that was refused is set aside as on a node, unless it runs again and again; one that has failed is
// tried again after a pause.
func Advance(time time.Duration) []Ended {
	host.Current().Advance(time)
	return taken()
}

// Messages tells those that were sent and not carried out, in their order: those for other workloads stay here.
func Messages() []Message { return host.Current().Messages() }

// Deliver makes the calls of the messages to keys of this workload, in their order, and of those that these calls send in turn. It says
// how they have ended. One that was refused does not come again; one that has failed does with the next Deliver.
func Deliver() []Ended {
	host.Current().Deliver()
	return taken()
}

func taken() []Ended {
	all := ended
	ended = nil
	return all
}
