//go:build !wasip1

package web

import (
	"context"
	"net"
	"net/http"

	"shardloom/internal/host"
)

// Without this, a request that fails on a node would reach its host in tests.
func init() {
	usual, is := http.DefaultTransport.(*http.Transport)
	if !is || usual.DialContext == nil {
		return
	}
	dial := usual.DialContext
	usual.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		if host.IsCalling.Load() {
			return nil, host.ErrNoConnections
		}
		return dial(ctx, network, address)
	}
}
