package fetch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"

	"shardloom/internal/abi"
	"shardloom/internal/host"
	"shardloom/internal/wire"
)

//go:wasmimport wasi:http/outgoing-handler@0.2.0 handle
func handle(request uint32, hasOptions bool, options uint32, answer *abi.Answer)

//go:wasmimport wasi:http/types@0.2.0 [constructor]outgoing-request
func outgoingRequest(fields uint32) uint32

//go:wasmimport wasi:http/types@0.2.0 [method]outgoing-request.set-method
func outgoingRequestSetMethod(request, method uint32, other string) (isRefused bool)

//go:wasmimport wasi:http/types@0.2.0 [method]outgoing-request.set-scheme
func outgoingRequestSetScheme(request uint32, isSome, isTLS bool, other string) (isRefused bool)

//go:wasmimport wasi:http/types@0.2.0 [method]outgoing-request.set-authority
func outgoingRequestSetAuthority(request uint32, isSome bool, authority string) (isRefused bool)

//go:wasmimport wasi:http/types@0.2.0 [method]outgoing-request.set-path-with-query
func outgoingRequestSetPath(request uint32, isSome bool, target string) (isRefused bool)

//go:wasmimport wasi:http/types@0.2.0 [method]outgoing-request.body
func outgoingRequestBody(request uint32, answer *abi.Answer)

//go:wasmimport wasi:http/types@0.2.0 [resource-drop]outgoing-request
func outgoingRequestDrop(request uint32)

//go:wasmimport wasi:http/types@0.2.0 [method]future-incoming-response.subscribe
func futureSubscribe(future uint32) uint32

//go:wasmimport wasi:http/types@0.2.0 [method]future-incoming-response.get
func futureGet(future uint32, answer *abi.Answer)

//go:wasmimport wasi:http/types@0.2.0 [resource-drop]future-incoming-response
func futureDrop(future uint32)

//go:wasmimport wasi:http/types@0.2.0 [method]incoming-response.status
func incomingResponseStatus(response uint32) uint32

//go:wasmimport wasi:http/types@0.2.0 [method]incoming-response.headers
func incomingResponseHeaders(response uint32) uint32

//go:wasmimport wasi:http/types@0.2.0 [method]incoming-response.consume
func incomingResponseConsume(response uint32, answer *abi.Answer)

//go:wasmimport wasi:http/types@0.2.0 [resource-drop]incoming-response
func incomingResponseDrop(response uint32)

// The cases of `error-code`, in their order.
var codes = [...]string{
	"DNS-timeout", "DNS-error", "destination-not-found", "destination-unavailable", "destination-IP-prohibited",
	"destination-IP-unroutable", "connection-refused", "connection-terminated", "connection-timeout", "connection-read-timeout",
	"connection-write-timeout", "connection-limit-reached", "TLS-protocol-error", "TLS-certificate-error", "TLS-alert-received",
	"HTTP-request-denied", "HTTP-request-length-required", "HTTP-request-body-size", "HTTP-request-method-invalid",
	"HTTP-request-URI-invalid", "HTTP-request-URI-too-long", "HTTP-request-header-section-size", "HTTP-request-header-size",
	"HTTP-request-trailer-section-size", "HTTP-request-trailer-size", "HTTP-response-incomplete", "HTTP-response-header-section-size",
	"HTTP-response-header-size", "HTTP-response-body-size", "HTTP-response-trailer-section-size", "HTTP-response-trailer-size",
	"HTTP-response-transfer-coding", "HTTP-response-content-coding", "HTTP-response-timeout", "HTTP-upgrade-failed",
	"HTTP-protocol-error", "loop-detected", "configuration-error", "internal-error",
}

// A clone of the default transport has this function, and sends by no node.
func init() {
	if usual, is := http.DefaultTransport.(*http.Transport); is {
		usual.DialContext = func(context.Context, string, string) (net.Conn, error) { return nil, host.ErrNoConnections }
	}
}

func isHandlers() bool { return true }

// send sends a request, and waits for the head of its response.
func send(request *http.Request) (*http.Response, error) {
	// What is left of the exchange ends with this context: the sending of one body, and the reading of the other.
	ctx, end := context.WithCancelCause(request.Context())
	future, err := begin(ctx, end, request)
	if err != nil {
		end(err)
		return nil, err
	}
	untrack := track(end)
	response, err := received(ctx, future, request.URL.Host)
	futureDrop(future)
	if err != nil {
		end(err)
		untrack()
		return nil, err
	}
	var answer abi.Answer
	incomingResponseConsume(response, &answer)
	body := &body{ctx: ctx, end: end, untrack: untrack, response: response, from: wire.IncomingOf(answer.Record().Word(4))}
	status, header := incomingResponseStatus(response), wire.Header(incomingResponseHeaders(response))
	context.AfterFunc(ctx, body.release)
	return &http.Response{StatusCode: int(status), Header: header, Body: body}, nil
}

// begin gives the request to the node. Its body follows beside the wait for the response, which may begin before that has ended.
func begin(ctx context.Context, end context.CancelCauseFunc, request *http.Request) (future uint32, err error) {
	outgoing, err := head(request)
	if err != nil {
		if request.Body != nil {
			request.Body.Close()
		}
		return 0, err
	}
	abi.Begin()
	defer abi.End()
	var answer abi.Answer
	record := answer.Record()
	if request.Body != nil {
		outgoingRequestBody(outgoing, &answer)
		go sendBody(&sender{ctx: ctx, to: wire.OutgoingOf(record.Word(4))}, end, request)
	}
	if handle(outgoing, false, 0, &answer); record.Byte(0) == 1 {
		return 0, errorAt(record, 8, request.URL.Host)
	}
	return record.Word(8), nil
}

func head(request *http.Request) (uint32, error) {
	fields, isTaken := wire.Fields(request.Header)
	if !isTaken {
		return 0, errors.New("a request header is reserved for the node or contains an invalid character")
	}
	method := slices.Index(wire.Methods[:], request.Method)
	if method < 0 {
		method = len(wire.Methods)
	}
	outgoing := outgoingRequest(fields)
	if outgoingRequestSetMethod(outgoing, uint32(method), request.Method) ||
		outgoingRequestSetScheme(outgoing, true, request.URL.Scheme == "https", "") ||
		outgoingRequestSetAuthority(outgoing, true, request.URL.Host) ||
		outgoingRequestSetPath(outgoing, true, request.URL.RequestURI()) {
		outgoingRequestDrop(outgoing)
		return 0, errors.New("the method or URL contains an invalid character")
	}
	return outgoing, nil
}

func received(ctx context.Context, future uint32, host string) (response uint32, err error) {
	if err := wait(ctx, wire.Pollable(futureSubscribe(future))); err != nil {
		return 0, err
	}
	abi.Begin()
	defer abi.End()
	var answer abi.Answer
	// An option of a result of a result: it is there, and was not taken before.
	futureGet(future, &answer)
	record := answer.Record()
	if record.Byte(16) == 1 {
		return 0, errorAt(record, 24, host)
	}
	return record.Word(24), nil
}

// errorAt reads an `error-code`.
func errorAt(record abi.Record, offset uintptr, host string) error {
	err := &Error{Host: host, Code: codes[record.Byte(offset)]}
	if (err.Code == "DNS-error" || err.Code == "internal-error") && record.Byte(offset+8) == 1 {
		err.Detail = record.Text(offset + 12)
	}
	return err
}

// sender writes the body of a request.
type sender struct {
	ctx context.Context
	to  wire.Outgoing
	// Whether the node takes no more.
	isRefused bool
}

// Write is as in io.Writer.
func (sender *sender) Write(part []byte) (int, error) {
	if err := sender.to.Write(part, func(room wire.Pollable) error { return wait(sender.ctx, room) }); err != nil {
		sender.isRefused = true
		return 0, err
	}
	return len(part), nil
}

func sendBody(sender *sender, end context.CancelCauseFunc, request *http.Request) {
	err := copyBody(sender, request)
	if err == nil {
		sender.to.Finish()
		return
	}
	// Otherwise the response says what is wrong, and there may be a good one: a host need not read all.
	if !sender.isRefused {
		end(err)
	}
	sender.to.Abandon()
}

// body is that of a response, as it comes.
type body struct {
	ctx     context.Context
	end     context.CancelCauseFunc
	untrack func()
	// Held while the handles are in use: to drop them then would trap.
	lock       sync.Mutex
	response   uint32
	from       wire.Incoming
	isReleased bool
	// What was read of the node and not by the handler, and why there is no more.
	rest []byte
	err  error
}

// Read is as in io.Reader.
func (body *body) Read(into []byte) (int, error) {
	for len(body.rest) == 0 && body.err == nil && len(into) > 0 {
		if body.rest, body.err = body.next(); body.err != nil {
			body.Close()
		}
	}
	if len(body.rest) == 0 {
		return 0, body.err
	}
	count := copy(into, body.rest)
	body.rest = body.rest[count:]
	return count, nil
}

func (body *body) next() ([]byte, error) {
	body.lock.Lock()
	defer body.lock.Unlock()
	if body.isReleased {
		return nil, context.Cause(body.ctx)
	}
	if err := wait(body.ctx, body.from.Subscribe()); err != nil {
		return nil, err
	}
	part, err := body.from.Read()
	if err == io.ErrUnexpectedEOF {
		err = fmt.Errorf("the response body was interrupted: %w", err)
	}
	return part, err
}

// Close is as in io.Closer.
func (body *body) Close() error {
	body.end(http.ErrBodyReadAfterClose)
	body.release()
	return nil
}

func (body *body) release() {
	body.lock.Lock()
	defer body.lock.Unlock()
	if !body.isReleased {
		body.isReleased = true
		body.from.Drop()
		incomingResponseDrop(body.response)
		body.untrack()
	}
}
