//go:build !wasip1

// Package hosts is the other hosts of a test: they answer as it says.
package hosts

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync"
)

// Fetched is a request that was sent to another host.
type Fetched struct {
	Method, URL string
	Header      http.Header
	Body        []byte
}

// Answer is what requests get: a handler's response, or none, for a cause of wasi:http.
type Answer struct {
	Handler http.Handler
	Cause   string
}

// A handler may send from many goroutines.
var all struct {
	sync.Mutex
	answers map[string]Answer
	fetched []Fetched
}

// Reset forgets everything.
func Reset() {
	all.Lock()
	defer all.Unlock()
	all.answers, all.fetched = nil, nil
}

// Say says what is answered at an address, or by a host at all others.
func Say(where string, answer Answer) {
	all.Lock()
	defer all.Unlock()
	if all.answers == nil {
		all.answers = map[string]Answer{}
	}
	all.answers[where] = answer
}

// All are the requests that were sent, in their order.
func All() []Fetched {
	all.Lock()
	defer all.Unlock()
	return append([]Fetched(nil), all.fetched...)
}

// Ask keeps a request, and gives its response, or why there is none. It panics where the test has not said which: a handler could
// take an error for the host's.
func Ask(request *http.Request, body []byte) (response *http.Response, cause string) {
	url := request.URL.Scheme + "://" + request.URL.Host + request.URL.RequestURI()
	all.Lock()
	all.fetched = append(all.fetched, Fetched{request.Method, url, request.Header, body})
	answer, isSaid := all.answers[url]
	if !isSaid {
		answer, isSaid = all.answers[request.URL.Host]
	}
	all.Unlock()
	if !isSaid {
		panic(fmt.Sprintf("no mock response for %s: add world.Answers(%q, 200, ...)", url, url))
	}
	if answer.Handler == nil {
		return nil, answer.Cause
	}
	seen := httptest.NewRequestWithContext(request.Context(), request.Method, url, bytes.NewReader(body))
	seen.Header = request.Header.Clone()
	recorder := httptest.NewRecorder()
	answer.Handler.ServeHTTP(recorder, seen)
	return recorder.Result(), ""
}
