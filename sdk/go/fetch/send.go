//go:build !wasip1

package fetch

import (
	"bytes"
	"net/http"

	"shardloom/internal/host"
	"shardloom/internal/hosts"
)

// isHandlers is whether a handler sends: a test's own requests go where they would without this package.
func isHandlers() bool { return host.IsCalling.Load() }

func send(request *http.Request) (*http.Response, error) {
	var body bytes.Buffer
	if request.Body != nil {
		if err := copyBody(&body, request); err != nil {
			return nil, err
		}
	}
	// As on a node, whoever answers the question of another call reaches no host.
	if host.IsAnswering.Load() {
		return nil, &Error{Host: request.URL.Host, Code: "HTTP-request-denied"}
	}
	response, cause := hosts.Ask(request, body.Bytes())
	if err := request.Context().Err(); err != nil {
		return nil, err
	}
	if response == nil {
		return nil, &Error{Host: request.URL.Host, Code: cause}
	}
	return response, nil
}
