package web

import (
	"bytes"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"shardloom/internal/host"
	"shardloom/internal/wire"
)

// Who asks for a host hears why that fails. To name http.DefaultTransport here would add 3 MB to each component.
func init() {
	net.DefaultResolver.Dial = func(context.Context, string, string) (net.Conn, error) { return nil, host.ErrNoConnections }
}

//go:wasmexport wasi:http/incoming-handler@0.2.0#handle
func handle(incoming, out uint32) {
	request := received(incoming)
	response := &response{out: out, header: http.Header{}, isHead: request.Method == http.MethodHead}
	endSQLCall := host.BeginSQLCall()
	serving.ServeHTTP(response, request)
	endSQLCall()
	response.end()
	request.Body.Close()
	incomingRequestDrop(incoming)
}

// received is the request as net/http has it.
func received(incoming uint32) *http.Request {
	method, target, authority, isTLS, header := read(incoming)
	place, err := url.ParseRequestURI(target)
	if err != nil {
		// The host has taken it, so the handler is to have it, too.
		place = &url.URL{Path: target}
	}
	length, err := strconv.ParseInt(header.Get("Content-Length"), 10, 64)
	if err != nil {
		length = -1
	}
	request := &http.Request{
		Method: method, URL: place, RequestURI: target, Host: authority,
		Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1,
		Header: header, Body: open(incoming), ContentLength: length,
		RemoteAddr: net.JoinHostPort(caller(header), "0"),
	}
	if isTLS {
		request.TLS = &tls.ConnectionState{HandshakeComplete: true}
	}
	return request
}

// caller is the address that the host saw, which comes last.
func caller(header http.Header) string {
	all := strings.Join(header.Values("X-Forwarded-For"), ",")
	return strings.TrimSpace(all[strings.LastIndex(all, ",")+1:])
}

// response is what a handler writes into. It is kept until it is whole, or until the handler flushes it: until then, a failure can still
// take back what was written.
type response struct {
	out    uint32
	header http.Header
	status int
	kept   bytes.Buffer
	// The body that has begun.
	body     wire.Outgoing
	hasBegun bool
	// Whether the caller wants to have no body.
	isHead bool
}

// Header is as in net/http.
func (response *response) Header() http.Header { return response.header }

// WriteHeader is as in net/http.
func (response *response) WriteHeader(status int) {
	// The others are only announcements, which wasi:http does not have.
	if response.status == 0 && status >= 200 {
		response.status = status
	}
}

// Write is as in net/http.
func (response *response) Write(part []byte) (int, error) {
	response.WriteHeader(http.StatusOK)
	if bodiless(response.status) {
		return 0, http.ErrBodyNotAllowed
	}
	if response.isHead {
		return len(part), nil
	}
	if response.hasBegun {
		return len(part), write(response.body, part)
	}
	return response.kept.Write(part)
}

// Flush is as in net/http: what was written goes to the caller, if the workload was deployed with `--stream`.
func (response *response) Flush() {
	if !response.hasBegun {
		response.begin()
	}
}

// bodiless is whether a status has no body.
func bodiless(status int) bool {
	return status == http.StatusNoContent || status == http.StatusNotModified
}

func (response *response) begin() {
	response.WriteHeader(http.StatusOK)
	header := response.header
	kept := response.kept.Bytes()
	response.body = respond(response.out, response.status, header)
	response.hasBegun = true
	// Who does not listen any more needs no answer.
	_ = write(response.body, kept)
	response.kept = bytes.Buffer{}
}

func (response *response) end() {
	response.Flush()
	response.body.Finish()
}
