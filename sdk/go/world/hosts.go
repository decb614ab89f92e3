//go:build !wasip1

package world

import (
	"io"
	"net/http"

	"shardloom/internal/hosts"
)

// Sent is a request that a handler has sent to another host.
type Sent = hosts.Fetched

// Answers says what requests to an address get, its query included, until something else is said for it.
func Answers(url string, status int, body string) {
	Serves(url, http.HandlerFunc(func(response http.ResponseWriter, _ *http.Request) {
		response.WriteHeader(status)
		_, _ = io.WriteString(response, body)
	}))
}

// Serves has a handler answer the requests to an address, or to a host such as "api.example.com" where nothing is said for theirs.
func Serves(where string, handler http.Handler) { hosts.Say(where, hosts.Answer{Handler: handler}) }

// Fails has the requests to an address or a host get no response. The cause is one of wasi:http, such as "connection-timeout".
func Fails(where, cause string) { hosts.Say(where, hosts.Answer{Cause: cause}) }

// Fetched tells the requests that were sent to other hosts, in their order.
func Fetched() []Sent { return hosts.All() }
