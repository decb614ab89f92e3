// Package fetch has net/http send the requests of a shard handler or HTTP component, to the hosts that the deploy grants:
// `--grant http:api.example.com`.
//
//	import _ "shardloom/fetch"
//
//	response, err := http.Get("https://api.example.com/prices")
//
// With the import, every client works that names no transport. A request is no part of the transaction: it has been sent, even if all
// else is taken back.
package fetch

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
)

// Transport sends requests by the node. It is for clients that would have a transport of their own.
var Transport http.RoundTripper = transport{}

func init() {
	// It stays an *http.Transport, since packages count on that.
	if usual, is := http.DefaultTransport.(*http.Transport); is {
		// With HTTP/2 of its own it would claim https.
		usual.Protocols = new(http.Protocols)
		usual.Protocols.SetHTTP1(true)
		usual.RegisterProtocol("http", byDefault{})
		usual.RegisterProtocol("https", byDefault{})
	}
}

// Error says why there is no response. A client has it within a *url.Error, where errors.As finds it.
type Error struct {
	// Who was asked, with the port if the address has one.
	Host string
	// The cause, as wasi:http names it: "HTTP-request-denied", "connection-timeout".
	Code string
	// What the node says besides, if anything.
	Detail string
}

func (err *Error) Error() string {
	words := err.Detail
	switch err.Code {
	case "HTTP-request-denied":
		words = "the workload has no grant for this host: deploy with `--grant http:" + err.Host + "`"
	case "destination-IP-prohibited":
		words = "components cannot connect to the local machine or to cluster nodes, and the grants http:public and http:*.DOMAIN reach only public addresses"
	case "connection-limit-reached":
		words = "timed out waiting for a request slot: read or close each response body, or raise the node's limits.outgoing_requests_max"
	}
	return strings.TrimSuffix(err.Host+": "+err.Code+": "+words, ": ")
}

// Timeout is as in net.Error.
func (err *Error) Timeout() bool { return strings.HasSuffix(err.Code, "-timeout") }

type transport struct{}

// RoundTrip is as in net/http.
func (transport) RoundTrip(request *http.Request) (*http.Response, error) {
	if err := refusal(request); err != nil {
		if request.Body != nil {
			request.Body.Close()
		}
		return nil, err
	}
	response, err := send(prepared(request))
	if err != nil {
		return nil, err
	}
	response.Request = request
	response.Status = strings.TrimSpace(fmt.Sprint(response.StatusCode, " ", http.StatusText(response.StatusCode)))
	response.Proto, response.ProtoMajor, response.ProtoMinor = "HTTP/1.1", 1, 1
	if response.ContentLength, err = strconv.ParseInt(response.Header.Get("Content-Length"), 10, 64); err != nil {
		response.ContentLength = -1
	}
	code := response.StatusCode
	if request.Method == http.MethodHead || response.ContentLength == 0 || code == http.StatusNoContent || code == http.StatusNotModified {
		// Not everybody closes a body that has nothing in it.
		response.Body.Close()
		response.Body = http.NoBody
	}
	return response, nil
}

// byDefault is what http.DefaultTransport passes its requests to.
type byDefault struct{}

// RoundTrip is as in net/http.
func (byDefault) RoundTrip(request *http.Request) (*http.Response, error) {
	if !isHandlers() {
		return nil, http.ErrSkipAltProtocol
	}
	return Transport.RoundTrip(request)
}

// refusal says why a request cannot go as it is meant, if so.
func refusal(request *http.Request) error {
	switch place := request.URL; {
	case place == nil || place.Host == "" || (place.Scheme != "http" && place.Scheme != "https"):
		return errors.New("the URL must start with http:// or https:// and include a host")
	case request.Host != "" && request.Host != place.Host:
		return fmt.Errorf("the URL host %s differs from Request.Host %s: leave Host empty, because the node always sends the URL host", place.Host, request.Host)
	case len(request.Trailer) > 0:
		return errors.New("request trailers are not supported: use headers")
	}
	return request.Context().Err()
}

// prepared is the request with the headers that net/http would add; it has no body where there is nothing in it.
func prepared(asked *http.Request) *http.Request {
	request := asked.Clone(asked.Context())
	if request.Method == "" {
		request.Method = http.MethodGet
	}
	if request.Header == nil {
		request.Header = http.Header{}
	}
	if _, isNamed := request.Header["User-Agent"]; !isNamed {
		request.Header.Set("User-Agent", "Go-http-client/1.1")
	} else if request.UserAgent() == "" {
		request.Header.Del("User-Agent")
	}
	request.Header.Del("Content-Length")
	if request.Body == http.NoBody {
		request.Body = nil
	}
	// Without a length the body goes in chunks, which not every host takes.
	switch method := request.Method; {
	case request.Body != nil && request.ContentLength > 0:
		request.Header.Set("Content-Length", strconv.FormatInt(request.ContentLength, 10))
	case request.Body == nil && (method == http.MethodPost || method == http.MethodPut || method == http.MethodPatch):
		request.Header.Set("Content-Length", "0")
	}
	return request
}

// copyBody writes all of a request's body, and closes it.
func copyBody(to io.Writer, request *http.Request) error {
	defer request.Body.Close()
	if request.ContentLength <= 0 {
		_, err := io.Copy(to, request.Body)
		return err
	}
	count, err := io.Copy(to, io.LimitReader(request.Body, request.ContentLength))
	if err != nil {
		return err
	}
	more, err := io.Copy(io.Discard, request.Body)
	if err == nil && count+more != request.ContentLength {
		err = fmt.Errorf("ContentLength is %d, but the body has %d bytes", request.ContentLength, count+more)
	}
	return err
}
