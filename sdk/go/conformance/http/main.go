// The conformance guest of wasi:http in Go; ../../../CONFORMANCE.md says what each method does.
package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"shardloom"
	"shardloom/conformance/sqlmethods"
	"shardloom/web"
)

func main() {}

func init() { web.Serve(http.HandlerFunc(answer)) }

const kept = web.Bucket("kept")

// call is what a method works with.
type call struct {
	http.ResponseWriter
	header http.Header
	key    string
	body   []byte
}

var methods = map[string]func(*call) error{
	"echo": echo,
	"put":  func(call *call) error { return kept.Set(call.key, call.body) },
	"get":  get,
	"delete": func(call *call) error {
		return kept.Delete(call.key)
	},
	"scan":      scan,
	"last":      last,
	"rollback":  rollback,
	"invalid":   refuse(http.StatusBadRequest),
	"not-found": refuse(http.StatusNotFound),
	"conflict":  refuse(http.StatusConflict),
	"failed":    refuse(http.StatusUnprocessableEntity),
	"large":     large,
	"place":     place,
	"config":    config,
	"later":     later,
	"repeat":    repeat,
	"timers":    timers,
	"cancel":    cancel,
	"erase":     erase,
	"send":      send,
	"ask":       ask,
	"view":      view,
	"publish":   publish,
	"log":       log,
	"trap":      func(*call) error { panic("as asked") },
	"spin":      spin,
	"alloc":     alloc,

	"sql":          sqlMethod(sqlmethods.FirstText),
	"sql-copy":     sqlMethod(sqlmethods.Copy),
	"sql-insert":   sqlMethod(sqlmethods.Insert),
	"sql-rollback": sqlRollback,
}

// refusal is an error with a status of its own.
type refusal struct {
	status int
	text   string
}

func (refusal refusal) Error() string { return refusal.text }

func answer(response http.ResponseWriter, request *http.Request) {
	key, method, _ := strings.Cut(strings.TrimPrefix(request.URL.EscapedPath(), "/"), "/")
	err := answered(response, request, key, method)
	if refusal, is := err.(refusal); is {
		say(response, refusal.status, refusal.text)
	} else if err != nil {
		say(response, http.StatusInternalServerError, err.Error())
	}
}

func say(response http.ResponseWriter, status int, text string) {
	response.Header().Set("Content-Type", "text/plain; charset=utf-8")
	response.WriteHeader(status)
	io.WriteString(response, text)
}

func answered(response http.ResponseWriter, request *http.Request, key, method string) error {
	key, err := url.PathUnescape(key)
	if err != nil {
		return err
	}
	method, err = url.PathUnescape(method)
	if err != nil {
		return err
	}
	carryOut, is := methods[method]
	if !is {
		return refusal{http.StatusBadRequest, "there is no method " + strconv.Quote(method)}
	}
	body, err := io.ReadAll(request.Body)
	if err != nil {
		return err
	}
	return carryOut(&call{response, request.Header, key, body})
}

func (call *call) json(value any) error {
	text, err := json.Marshal(value)
	if err == nil {
		call.Header().Set("Content-Type", "application/json")
		_, err = call.Write(text)
	}
	return err
}

func (call *call) text() (string, error) {
	if !utf8.Valid(call.body) {
		return "", refusal{http.StatusBadRequest, "the body must be UTF-8"}
	}
	return string(call.body), nil
}

var isDecimal = regexp.MustCompile(`^[0-9]{1,9}$`)

func (call *call) decimal() (int, error) {
	if !isDecimal.Match(call.body) {
		return 0, refusal{http.StatusBadRequest, "the body must be a decimal below 10^9"}
	}
	return strconv.Atoi(string(call.body))
}

func echo(call *call) error {
	for name, values := range call.header {
		if strings.HasPrefix(name, "X-") {
			call.Header()[name] = values
		}
	}
	call.Header().Set("Content-Type", "application/octet-stream")
	_, err := call.Write(call.body)
	return err
}

func get(call *call) error {
	value, err := kept.Get(call.key)
	if err == nil && value == nil {
		err = refusal{http.StatusNotFound, "nothing is kept under this key"}
	}
	if err == nil {
		_, err = call.Write(value)
	}
	return err
}

func scan(call *call) error {
	prefix, err := call.text()
	if err != nil {
		return err
	}
	keys := []string{}
	for key, err := range kept.Keys() {
		if err != nil {
			return err
		}
		if strings.HasPrefix(key, prefix) {
			keys = append(keys, key)
		}
	}
	return call.json(keys)
}

func last(call *call) error {
	var values []byte
	for row, err := range kept.Scan(string(call.body), shardloom.Reverse(), shardloom.Limit(3)) {
		if err != nil {
			return err
		}
		values = append(values, row.Value...)
	}
	_, err := call.Write(values)
	return err
}

func rollback(call *call) error {
	if err := kept.Set(call.key, call.body); err != nil {
		return err
	}
	return refusal{http.StatusInternalServerError, "rolled back"}
}

func refuse(status int) func(*call) error {
	return func(call *call) error {
		text, err := call.text()
		if err != nil {
			return err
		}
		return refusal{status, text}
	}
}

func large(call *call) error {
	length, err := call.decimal()
	if err != nil {
		return err
	}
	_, err = io.WriteString(call, strings.Repeat("x", length))
	return err
}

func place(call *call) error {
	return call.json(struct {
		Shard      uint32 `json:"shard"`
		ShardCount uint32 `json:"shard_count"`
		Epoch      uint64 `json:"epoch"`
		Node       string `json:"node"`
		Workload   string `json:"workload"`
		Version    uint64 `json:"version"`
	}(shardloom.Here()))
}

func config(call *call) error {
	name, err := call.text()
	if err != nil {
		return err
	}
	value, is := shardloom.Setting(name)
	if !is {
		return refusal{http.StatusNotFound, "there is no such setting"}
	}
	_, err = io.WriteString(call, value)
	return err
}

// pathOfPut is the path of `put` for a key.
func pathOfPut(key string) string { return "/" + url.PathEscape(key) + "/put" }

func later(call *call) error {
	milliseconds, err := call.decimal()
	if err != nil {
		return err
	}
	due := shardloom.After(time.Duration(milliseconds) * time.Millisecond)
	return shardloom.SetTimer("later", due, pathOfPut(call.key), []byte("fired"))
}

func repeat(call *call) error {
	zone, err := call.text()
	if err != nil {
		return err
	}
	dates := shardloom.Dates{Every: "1 second", First: "00:00", Zone: zone}
	return shardloom.RepeatTimer("later", dates, pathOfPut(call.key), []byte("fired"))
}

func timers(call *call) error {
	names := []string{}
	for timer := range shardloom.Timers() {
		names = append(names, timer.Name)
	}
	return call.json(names)
}

func cancel(call *call) error {
	was, err := shardloom.CancelTimer("later")
	if err == nil {
		_, err = fmt.Fprint(call, was)
	}
	return err
}

func erase(*call) error { return shardloom.Erase() }

func send(call *call) error {
	to := call.key + "-sent"
	return shardloom.Send(to, pathOfPut(to), call.body)
}

func ask(call *call) error {
	key, err := call.text()
	if err != nil {
		return err
	}
	answer, err := shardloom.Ask(key, "/"+url.PathEscape(key)+"/get", nil)
	if err != nil {
		return refusal{http.StatusUnprocessableEntity, err.Error()}
	}
	_, err = call.Write(answer)
	return err
}

func view(call *call) error {
	value, err := kept.Get(call.key)
	if err == nil {
		call.Header().Set(shardloom.FeedHeader, "*")
		_, err = call.Write(value)
	}
	return err
}

func publish(call *call) error {
	data, err := call.text()
	if err == nil {
		err = shardloom.Hint("soon", data)
	}
	if err == nil {
		err = kept.Set(call.key, call.body)
	}
	if err == nil {
		err = shardloom.Publish("put", data)
	}
	if err == nil {
		err = shardloom.Recheck("*")
	}
	return err
}

func sqlMethod(run func(body string) (string, error)) func(*call) error {
	return func(call *call) error {
		reply, err := run(string(call.body))
		if err != nil {
			return refusal{http.StatusUnprocessableEntity, err.Error()}
		}
		_, err = io.WriteString(call, reply)
		return err
	}
}

func sqlRollback(call *call) error {
	if _, err := sqlmethods.Insert(string(call.body)); err != nil {
		return refusal{http.StatusUnprocessableEntity, err.Error()}
	}
	return refusal{http.StatusInternalServerError, "rolled back"}
}

func log(call *call) error {
	line, err := call.text()
	if err == nil {
		shardloom.Logger("conformance").Info(line)
	}
	return err
}

func spin(*call) error {
	for {
	}
}

func alloc(call *call) error {
	length, err := call.decimal()
	for taken := [][]byte{}; err == nil; {
		taken = append(taken, make([]byte, max(length, 1)))
	}
	return err
}
