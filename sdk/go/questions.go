package shardloom

import (
	"unicode/utf8"

	"shardloom/internal/host"
)

// AskError is why a question has no answer: its Case and its Words. The call goes on.
type AskError = host.AskError

// AskCase tells what kind of reason an [AskError] has.
type AskCase = host.AskCase

// The cases of an [AskError].
const (
	// No question can have this key, method or body.
	AskInvalid = host.AskInvalid
	// There is no grant or no such workload, or the call is a question from another object or from `shardloom query`.
	AskRefused = host.AskRefused
	// The object does not want to answer; the words are its own.
	AskDeclined = host.AskDeclined
	// It has trapped, tried to write or answered too much, or nobody has answered in time.
	AskFailed = host.AskFailed
)

// Ask puts a question to an object of this workload, and gives the body of its reply. Whoever answers may neither write, send, publish
// nor ask. An error is an [*AskError].
//
// The call's transaction does not cover the answer: the object may change before the call ends. An object that asks itself answers as it
// was before the call. For a component of wasi:http the method is a path, which gets a GET.
func Ask(key, method string, body []byte) ([]byte, error) { return AskOf("", key, method, body) }

// AskOf is [Ask] of an object of another workload, which the deploy grants: `--grant ask:NAME`.
func AskOf(workload, key, method string, body []byte) ([]byte, error) {
	// The host takes anything else for a trap.
	if !utf8.ValidString(workload) || !utf8.ValidString(key) || !utf8.ValidString(method) {
		return nil, &AskError{Case: AskInvalid, Words: "workload, key and method must be UTF-8"}
	}
	return host.Ask(workload, key, method, body)
}
