package test

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"shardloom"
	"shardloom/shard"
	"shardloom/web"
	"shardloom/world"
)

// said is an answer, or why there is none.
func said(answer []byte, err error) string {
	var unanswered *shardloom.AskError
	if errors.As(err, &unanswered) {
		return fmt.Sprintf("%s, %s", unanswered.Case, unanswered.Words)
	}
	return string(answer)
}

// asker has "ask" write, ask what its body names as WORKLOAD/KEY/METHOD, and set a timer. It replies with what it has heard.
var asker = shard.Methods{
	"ask": func(request *shard.Request) (shard.Reply, error) {
		to, written := strings.Split(string(request.Body), "/"), shard.Set(request.Key, []byte("asking"))
		heard := said(shardloom.AskOf(to[0], to[1], to[2], []byte{0, 255}))
		return shard.Text(heard), errors.Join(written, shardloom.SetTimer("after", shardloom.After(time.Second), "get", nil))
	},
	"get": func(request *shard.Request) (shard.Reply, error) {
		if value, is := shard.Get(request.Key); is {
			return shard.Reply{Body: value}, nil
		}
		return shard.Reply{}, shard.NotFound("nothing")
	},
	"put": func(request *shard.Request) (shard.Reply, error) {
		return shard.Reply{}, shard.Set(request.Key, request.Body)
	},
	"who": func(request *shard.Request) (shard.Reply, error) {
		origin := request.Origin()
		return shard.Text(fmt.Sprint(origin.Kind == shardloom.FromQuestion, origin.Sender, request.Body)), nil
	},
	"further": func(*shard.Request) (shard.Reply, error) {
		answer, err := shardloom.Ask("bob", "get", nil)
		return shard.Reply{Body: answer}, err
	},
	"large": func(request *shard.Request) (shard.Reply, error) {
		length, err := strconv.Atoi(request.Key)
		return shard.Text(strings.Repeat("x", length)), err
	},
	"panic": func(*shard.Request) (shard.Reply, error) { panic("as asked") },
}.Answer

func resetAskers() {
	world.Reset()
	world.Call(asker, "ada", "put", "before")
	world.Call(asker, "bob", "put", "kept")
}

// hears checks how what a key hears begins.
func hears(t *testing.T, key, question, beginning string) {
	t.Helper()
	reply, err := world.Call(asker, key, "ask", question)
	if err != nil || !strings.HasPrefix(string(reply.Body), beginning) {
		t.Errorf("%s gets %.100q, %v", question, reply.Body, err)
	}
}

func TestTheHandlerAnswersForItsWorkloadAndTheCallGoesOn(t *testing.T) {
	resetAskers()
	hears(t, "ada", "/ada/get", "before")
	if ended := world.Advance(time.Second); len(ended) != 1 || string(ended[0].Reply.Body) != "asking" {
		t.Errorf("the timer of the call has ended with %v", ended)
	}
	hears(t, "ada", "/bob/get", "kept")
	hears(t, "ada", "test/bob/get", "kept")
	hears(t, "a b%ü", "/bob/who", "true {test a b%ü} [0 255]")
}

func TestAQuestionWithoutAnAnswerSaysWhy(t *testing.T) {
	resetAskers()
	hears(t, "ada", "/eve/get", "declined, nothing")
	hears(t, "ada", "/bob/put", "failed, ")
	hears(t, "ada", "/bob/panic", "failed, the handler trapped: as asked")
	hears(t, "ada", "/bob/further", "declined, refused: ")
	hears(t, "ada", "/\xff/get", "invalid, workload, key and method must be UTF-8")
	hears(t, "ada", "/"+strings.Repeat("k", 5000)+"/get", "invalid, ")
	hears(t, "ada", "/1048576/large", "xxx")
	hears(t, "ada", "/1048577/large", "failed, the query reply is 1048577 bytes")
	hears(t, "ada", "/bob/get", "kept")
}

func TestTheTestAnswersForOtherWorkloads(t *testing.T) {
	resetAskers()
	world.AnswersOf("catalog", func(key, method string, body []byte) ([]byte, error) {
		return fmt.Append(nil, method, body), map[string]error{
			"gold": errors.New("not sold"),
			"slow": &shardloom.AskError{Case: shardloom.AskFailed, Words: "too late"},
		}[key]
	})
	hears(t, "ada", "catalog/tea/price", "price[0 255]")
	hears(t, "ada", "catalog/gold/price", "declined, not sold")
	hears(t, "ada", "catalog/slow/price", "failed, too late")
	world.Reset()
	words := panicOf(func() { world.Call(asker, "ada", "ask", "catalog/tea/price") })
	if !strings.Contains(words, `: add world.AnswersOf("catalog"`) || !strings.Contains(words, "no mock reply") {
		t.Errorf("the test hears %s", words)
	}
}

func TestATestAsksAsAClient(t *testing.T) {
	resetAskers()
	if words := panicOf(func() { world.Ask(asker, "bob", "put", "lost") }); !strings.HasSuffix(words, "was called as a query") {
		t.Errorf("of a write the test hears %s", words)
	}
	if reply, err := world.Ask(asker, "bob", "get", ""); string(reply.Body) != "kept" {
		t.Errorf("it gets %q, %v", reply.Body, err)
	}
	if reply, err := world.Ask(asker, "bob", "further", ""); string(reply.Body) != "kept" {
		t.Errorf("a nested query returned %q, %v", reply.Body, err)
	}
}

func TestAComponentOfWasiHTTPIsAskedByGET(t *testing.T) {
	world.Reset()
	world.Answers("https://api.example.com/", 200, "")
	routes := http.NewServeMux()
	routes.HandleFunc("POST /ada/{method}", func(response http.ResponseWriter, request *http.Request) {
		fmt.Fprint(response, said(shardloom.Ask("bob", "/bob/"+request.PathValue("method"), nil)))
		if _, err := http.Get("https://api.example.com/"); err != nil {
			t.Errorf("after a question: %v", err)
		}
	})
	routes.HandleFunc("GET /bob/{status}", func(response http.ResponseWriter, request *http.Request) {
		status, _ := strconv.Atoi(request.PathValue("status"))
		response.WriteHeader(status)
		fmt.Fprint(response, request.Header.Get(shardloom.FromHeader))
	})
	routes.HandleFunc("GET /bob/put", func(http.ResponseWriter, *http.Request) { must(t, web.Bucket("b").Set("k", nil)) })
	routes.HandleFunc("GET /bob/fetch", func(response http.ResponseWriter, _ *http.Request) {
		_, err := http.Get("https://api.example.com/")
		fmt.Fprint(response, "denied ", strings.Contains(fmt.Sprint(err), "HTTP-request-denied"))
	})
	for method, beginning := range map[string]string{
		"299": "question test ada", "300": "declined, question test ada", "499": "declined, ", "500": "failed, ",
		"put": "failed, ", "a%20b": "invalid, ", "fetch": "denied true",
	} {
		if heard := world.Request(routes, "POST", "/ada/"+method, "").Body.String(); !strings.HasPrefix(heard, beginning) {
			t.Errorf("%s gets %q", method, heard)
		}
	}
	if response := world.AskRequest(routes, httptest.NewRequest("GET", "/bob/202", nil)); response.Code != 202 {
		t.Errorf("the test gets %d", response.Code)
	}
	words := panicOf(func() { world.AskRequest(routes, httptest.NewRequest("GET", "/bob/put", nil)) })
	if !strings.HasSuffix(words, "was called as a query") {
		t.Errorf("of a write the test hears %s", words)
	}
}

func TestTheOriginOfACallIsReadAndOnlyAMessageHasASender(t *testing.T) {
	ada := shardloom.Sender{Workload: "w", Key: "a d/ü"}
	for header, expected := range map[string]shardloom.Origin{
		"":                          {Kind: shardloom.FromClient},
		"timer green tea":           {Kind: shardloom.FromTimer, Name: "green tea"},
		"message w a%20d%2F%C3%BC":  {Kind: shardloom.FromMessage, Sender: ada},
		"question w a%20d%2F%C3%BC": {Kind: shardloom.FromQuestion, Sender: ada},
		"question w ":               {Kind: shardloom.FromQuestion, Sender: shardloom.Sender{Workload: "w"}},
		"question":                  {Kind: shardloom.FromAdmin},
		"socket 7f":                 {Kind: shardloom.FromSocket, Name: "7f"},
		"question w":                {}, "message w %4": {}, "socket": {}, "owl 1": {},
	} {
		if origin := shardloom.OriginOf(header); origin != expected {
			t.Errorf("%q is %v", header, origin)
		}
		if sender, is := shardloom.SenderOf(header); is != (expected.Kind == shardloom.FromMessage) || is != (sender == ada) {
			t.Errorf("%q has the sender %v, %v", header, sender, is)
		}
	}
}
