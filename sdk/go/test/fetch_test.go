package test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"shardloom/fetch"
	"shardloom/shard"
	"shardloom/world"
)

// sent has a handler send a request, and tells the body of the response.
func sent(request *http.Request) (body string, err error) {
	world.Request(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		var response *http.Response
		if response, err = http.DefaultClient.Do(request); err == nil {
			defer response.Body.Close()
			read, _ := io.ReadAll(response.Body)
			body = response.Status + " " + string(read)
		}
	}), "GET", "/ada", "")
	return body, err
}

func requestOf(method, url, body string) *http.Request {
	request, _ := http.NewRequest(method, url, strings.NewReader(body))
	return request
}

func panicOf(run func()) (words string) {
	defer func() { words = fmt.Sprint(recover()) }()
	run()
	return ""
}

func TestOtherHostsAnswerAsTheTestSaysAndTellWhatTheyGot(t *testing.T) {
	world.Reset()
	world.Serves("api.example.com", http.RedirectHandler("/mail?v=2", http.StatusTemporaryRedirect))
	world.Answers("https://api.example.com/mail?v=2", http.StatusAccepted, "queued")
	if body, err := sent(requestOf("POST", "https://api.example.com/mail", "hello")); body != "202 Accepted queued" {
		t.Errorf("it says %q, %v", body, err)
	}
	all := world.Fetched()
	if len(all) != 2 || all[1].Method != "POST" || string(all[1].Body) != "hello" || all[1].Header.Get("Content-Length") != "5" {
		t.Errorf("they got %v", all)
	}
	world.Reset()
	words := panicOf(func() { _, _ = sent(requestOf("GET", "https://api.example.com", "")) })
	if !strings.Contains(words, `world.Answers("https://api.example.com/"`) || len(world.Fetched()) != 1 {
		t.Errorf("after a reset: %s", words)
	}
}

func TestAnErrorNamesItsCauseAndTheGrantThatIsMissing(t *testing.T) {
	world.Reset()
	world.Fails("a.example:8080", "HTTP-request-denied")
	world.Fails("b.example", "connection-timeout")
	var cause *fetch.Error
	_, err := sent(requestOf("GET", "http://a.example:8080/", ""))
	if !errors.As(err, &cause) || os.IsTimeout(err) || !strings.HasSuffix(err.Error(), "`--grant http:a.example:8080`") {
		t.Errorf("it says %v", err)
	}
	if _, err := sent(requestOf("GET", "http://b.example/", "")); !os.IsTimeout(err) {
		t.Errorf("it says %v", err)
	}
}

func TestWhatANodeWouldSendOtherwiseThanItIsMeantIsRefused(t *testing.T) {
	world.Reset()
	for words, spoil := range map[string]func(*http.Request){
		"Request.Host b.example": func(request *http.Request) { request.Host = "b.example" },
		"request trailers":       func(request *http.Request) { request.Trailer = http.Header{"Sum": {"1"}} },
		"the body has 3 bytes":   func(request *http.Request) { request.ContentLength = 2 },
	} {
		request := requestOf("PUT", "http://a.example/", "tea")
		spoil(request)
		if _, err := sent(request); !strings.Contains(fmt.Sprint(err), words) {
			t.Errorf("%v, not %s", err, words)
		}
	}
}

func TestShardHandlerSendsRequests(t *testing.T) {
	world.Reset()
	world.Answers("http://a.example/", http.StatusOK, "tea")
	reply, err := world.Call(func(*shard.Request) (shard.Reply, error) {
		response, err := http.Get("http://a.example/")
		if err != nil {
			return shard.Reply{}, err
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		return shard.Reply{Body: body}, err
	}, "key", "", "")
	if string(reply.Body) != "tea" || len(world.Fetched()) != 1 {
		t.Errorf("got %q, %v", reply.Body, err)
	}
}

func TestATestsOwnRequestsReachTheirServer(t *testing.T) {
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	response, err := http.Get(server.URL)
	must(t, err)
	defer response.Body.Close()
	if response.StatusCode != http.StatusNotFound {
		t.Errorf("it says %s", response.Status)
	}
}
