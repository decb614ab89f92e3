// Package shard makes a shard handler: a workload that is called by key and method.
//
//	func init() { shard.Serve(shard.Methods{"add": add}.Answer) }
//	func main() {}
//
// A call is a transaction: it reads its own writes, and what it wrote is kept only if it is answered with a reply.
package shard

import (
	"bytes"
	"encoding/json"
	"errors"
	"maps"
	"net/url"
	"slices"
	"strings"

	"shardloom"
)

// Header is one of a request or of a reply.
type Header struct{ Name, Value string }

// Request is one call.
type Request struct {
	// The key that picked the shard.
	Key string
	// Which operation is asked for; empty where the caller named none.
	Method string
	// The caller's headers, in order, names in lower case.
	Headers []Header
	Body    []byte
}

// Header is the first header of a name, in lower case; empty where there is none.
func (request *Request) Header(name string) string {
	for _, header := range request.Headers {
		if header.Name == name {
			return header.Value
		}
	}
	return ""
}

// Sender tells whose message it is; false where it is none.
func (request *Request) Sender() (shardloom.Sender, bool) {
	return shardloom.SenderOf(request.Header(shardloom.FromHeader))
}

// Origin tells where the call comes from.
func (request *Request) Origin() shardloom.Origin {
	return shardloom.OriginOf(request.Header(shardloom.FromHeader))
}

// Frame returns the frame type of a WebSocket message, "text" or "binary". It is empty for any other call.
func (request *Request) Frame() string { return request.Header(shardloom.FrameHeader) }

// Params returns the URL parameters of the request that opened a feed or WebSocket. It omits malformed pairs.
func (request *Request) Params() url.Values {
	params, _ := url.ParseQuery(request.Header("shardloom-params"))
	return params
}

// JSON reads the body; what is none is refused as invalid.
func (request *Request) JSON(into any) error {
	if err := json.Unmarshal(request.Body, into); err != nil {
		return Invalid("the body must be JSON: " + err.Error())
	}
	return nil
}

// Reply is what the caller gets.
type Reply struct {
	Headers []Header
	Body    []byte
}

// Text is a reply of text.
func Text(text string) Reply { return Reply{typed("text/plain; charset=utf-8"), []byte(text)} }

// JSON is a reply of a value as JSON.
func JSON(value any) (Reply, error) {
	body, err := encoded(value)
	return Reply{typed("application/json"), body}, err
}

// encoded is JSON that has <, > and & as they are, and no line's end.
func encoded(value any) ([]byte, error) {
	var out bytes.Buffer
	encoder := json.NewEncoder(&out)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(value)
	return bytes.TrimSuffix(out.Bytes(), []byte("\n")), err
}

func typed(kind string) []Header { return []Header{{"content-type", kind}} }

// Answer answers a request. Where it gives an error, nothing that it wrote remains: a [Failure] tells the caller what it is, and any
// other is [Failed]. A panic traps.
type Answer func(*Request) (Reply, error)

// Serve has the component answer its calls so. It is called once, from an init function.
func Serve(answer Answer) { serving = answer }

var serving Answer = func(*Request) (Reply, error) {
	panic("no handler is registered: call shard.Serve in an init function")
}

// Methods are functions by the request's method; another method is refused.
type Methods map[string]Answer

// Answer has the function of the request's method answer it.
func (methods Methods) Answer(request *Request) (Reply, error) {
	if answer, is := methods[request.Method]; is {
		return answer(request)
	}
	method, err := encoded(request.Method)
	if err != nil {
		return Reply{}, err
	}
	names := slices.Sorted(maps.Keys(methods))
	return Reply{}, Invalid("there is no method " + string(method) + ": " + strings.Join(names, ", "))
}

// Failure is a refusal.
type Failure struct {
	Kind Kind
	Text string
}

// Kind is what a refusal means.
type Kind uint32

// The kinds, numbered as in `handler.wit`.
const (
	IsInvalid Kind = iota
	IsNotFound
	IsConflict
	IsFailed
)

func (failure *Failure) Error() string { return failure.Text }

// Invalid says that the request makes no sense (HTTP 400).
func Invalid(text string) error { return &Failure{IsInvalid, text} }

// NotFound says that what the request is about does not exist (HTTP 404).
func NotFound(text string) error { return &Failure{IsNotFound, text} }

// Conflict says that the request contradicts the state that it met (HTTP 409).
func Conflict(text string) error { return &Failure{IsConflict, text} }

// Failed says anything else that could not be done (HTTP 422).
func Failed(text string) error { return &Failure{IsFailed, text} }

// FailureOf is what the caller hears of an error.
func FailureOf(err error) *Failure {
	var failure *Failure
	var refusal *shardloom.Refusal
	switch {
	case errors.As(err, &failure):
		return failure
	case errors.As(err, &refusal) && refusal.IsFault:
		return &Failure{IsInvalid, err.Error()}
	default:
		return &Failure{IsFailed, err.Error()}
	}
}
