// Package shardloom is what a workload asks of the cluster, in both styles: where it runs, its settings, the log, timers, messages,
// questions and the feed.
//
// Package shard makes shard handlers, package web components of wasi:http, and package world is their host in tests.
package shardloom

import (
	"time"

	"shardloom/internal/host"
)

// Place is where and as what a guest runs.
type Place = host.Place

// Refusal is why the cluster does not take a write, a timer, a message or an event. The call goes on without it.
type Refusal = host.Refusal

// Here tells where the guest runs. The epoch may rise between two calls.
func Here() Place { return host.Here() }

// Now is the cluster's time, as time.Now is on a node. In tests it is the clock of the world, and time.Now is not.
func Now() time.Time { return host.Now() }

// Setting reads a setting of the deployment; false where there is none of this name.
func Setting(name string) (string, bool) { return host.Setting(name) }

// FromHeader is the header that says who calls, if that is no client.
const FromHeader = "shardloom-from"

// Sender is who has sent a message, or asks a question; it can be sent an answer.
type Sender struct{ Workload, Key string }

// SenderOf reads the header [FromHeader]; false where the call is no message. [OriginOf] tells of all calls.
func SenderOf(header string) (Sender, bool) {
	if origin := OriginOf(header); origin.Kind == FromMessage {
		return origin.Sender, true
	}
	return Sender{}, false
}

// Send has a key of this workload carry out a call, and does not wait for it. The message is sent with what the call writes, or not
// at all; it is carried out once in effect, and those from one key to another in their order.
//
// For a component of wasi:http the method is a path, which gets a POST.
func Send(key, method string, body []byte) error { return host.Send("", key, method, body) }

// SendTo is [Send] to a key of another workload, which the deploy grants: `--grant call:NAME`.
func SendTo(workload, key, method string, body []byte) error {
	return host.Send(workload, key, method, body)
}

// Erase has the object of the call forgotten once the call has replied: its values, its timers, the messages that wait for it, and the
// replies of earlier calls. What this call writes goes, too; the messages that it sends arrive. It is refused where the state belongs
// to the shard.
func Erase() error { return host.Erase() }
