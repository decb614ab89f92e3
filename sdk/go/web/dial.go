package web

import (
	"context"
	"errors"
	"net"
	"net/http"
	"runtime"

	"shardloom/internal/host"
)

var errNoConnections = errors.New(`a component opens no connections: import _ "shardloom/fetch", and give a client no transport, or fetch.Transport`)

// Without this, a request would reach its host in tests, and fail on a node for a name server that does not answer.
func init() {
	usual, is := http.DefaultTransport.(*http.Transport)
	if !is || (usual.DialContext == nil && runtime.GOOS != "wasip1") {
		return
	}
	dial := usual.DialContext
	usual.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		if runtime.GOOS == "wasip1" || host.IsCalling.Load() {
			return nil, errNoConnections
		}
		return dial(ctx, network, address)
	}
}
