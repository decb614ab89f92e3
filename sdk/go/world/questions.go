//go:build !wasip1

package world

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"

	"shardloom"
	"shardloom/internal/host"
	"shardloom/shard"
)

// Telling is what the followers of an object were told. Its Kind is "event", "hint", "binary-event",
// "binary-hint" or "recheck".
type Telling = host.Telling

// Told tells what was published, hinted and rechecked since the last time, in order. Of a call that has failed there are only the hints.
func Told() []Telling { return host.Current().Told() }

// AnswersOf has a function answer for the objects of another workload. Its error is [shardloom.AskDeclined], unless it is a
// [*shardloom.AskError]. The objects of the handler's own workload are answered by the handler.
func AnswersOf(workload string, answer func(key, method string, body []byte) ([]byte, error)) {
	host.Current().Others[workload] = answer
}

// Ask is [Call] of a question, as a client's GET is. It panics if the handler writes, sets a timer or sends a message.
func Ask(answer shard.Answer, key, method, body string, headers ...shard.Header) (shard.Reply, error) {
	host.Current().BeginQuestion(key, method)
	return handle(answer, &shard.Request{Key: key, Method: method, Headers: headers, Body: []byte(body)})
}

// AskRequest is [RequestOf] of a question, as a GET that opens a feed is. It panics as [Ask] does.
func AskRequest(handler http.Handler, request *http.Request) *httptest.ResponseRecorder {
	key := keyOf(request)
	host.Current().BeginQuestion(key, request.Method)
	return respond(handler, key, request, http.StatusInternalServerError)
}

// answererOf has a shard handler answer the questions of its own calls.
func answererOf(answer shard.Answer) host.Answerer {
	return func(key, method string, body []byte, from string) ([]byte, host.Outcome, error) {
		headers := []shard.Header{{Name: shardloom.FromHeader, Value: from}}
		reply, err := answer(&shard.Request{Key: key, Method: method, Headers: headers, Body: body})
		if err != nil {
			return nil, host.Refused, &host.AskError{Case: host.AskDeclined, Words: shard.FailureOf(err).Text}
		}
		return reply.Body, host.Done, nil
	}
}

// responderOf has a component of wasi:http answer the questions of its own requests.
func responderOf(handler http.Handler) host.Answerer {
	return func(_, method string, body []byte, from string) ([]byte, host.Outcome, error) {
		path := "/" + strings.TrimPrefix(method, "/")
		if _, err := url.ParseRequestURI(path); err != nil || strings.Contains(path, " ") {
			return nil, host.Failed, &host.AskError{Case: host.AskInvalid, Words: fmt.Sprintf("%q is not a path", method)}
		}
		request, response := httptest.NewRequest(http.MethodGet, path, bytes.NewReader(body)), httptest.NewRecorder()
		request.Header.Set(shardloom.FromHeader, from)
		handler.ServeHTTP(response, request)
		switch {
		case response.Code < http.StatusMultipleChoices:
			return response.Body.Bytes(), host.Done, nil
		case response.Code < http.StatusInternalServerError:
			// Such a status takes no write back, so one is to fail the question.
			return nil, host.Done, &host.AskError{Case: host.AskDeclined, Words: response.Body.String()}
		default:
			words := fmt.Sprintf("the object returned status %d: %s", response.Code, response.Body)
			return nil, host.Failed, &host.AskError{Case: host.AskFailed, Words: words}
		}
	}
}
