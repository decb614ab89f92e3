package fetch

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"shardloom/internal/host"
)

var errCallEnded = errors.New("the request was cancelled because its call returned")

// exchange is a request whose handles are not yet released.
type exchange struct {
	cancel   context.CancelCauseFunc
	released chan struct{}
}

var open struct {
	sync.Mutex
	exchanges map[*exchange]struct{}
}

// A shard handler's instance serves many calls. Without this, unclosed bodies would use up its requests.
func init() { host.AtCallEnd = cancelAll }

// track registers a request. The caller must call the result once, after releasing the request's handles.
func track(cancel context.CancelCauseFunc) (untrack func()) {
	entry := &exchange{cancel, make(chan struct{})}
	open.Lock()
	defer open.Unlock()
	if open.exchanges == nil {
		open.exchanges = map[*exchange]struct{}{}
	}
	open.exchanges[entry] = struct{}{}
	return func() {
		open.Lock()
		defer open.Unlock()
		delete(open.exchanges, entry)
		close(entry.released)
	}
}

// cancelAll cancels the open requests and waits until they are released.
func cancelAll() {
	open.Lock()
	exchanges := slices.Collect(maps.Keys(open.exchanges))
	open.Unlock()
	for _, entry := range exchanges {
		entry.cancel(errCallEnded)
	}
	for _, entry := range exchanges {
		<-entry.released
	}
}
