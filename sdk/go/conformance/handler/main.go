// The conformance guest in Go; ../../../CONFORMANCE.md says what each method does.
package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"shardloom"
	"shardloom/conformance/sqlmethods"
	_ "shardloom/fetch"
	"shardloom/shard"
)

func main() {}

func init() {
	shard.Serve(shard.Methods{
		"echo":           echo,
		"put":            put,
		"get":            get,
		"delete":         remove,
		"scan":           scan,
		"last":           last,
		"rollback":       rollback,
		"invalid":        refuse(shard.Invalid),
		"not-found":      refuse(shard.NotFound),
		"conflict":       refuse(shard.Conflict),
		"failed":         refuse(shard.Failed),
		"large":          large,
		"place":          place,
		"config":         config,
		"later":          later,
		"repeat":         repeat,
		"timers":         timers,
		"cancel":         cancel,
		"erase":          erase,
		"send":           send,
		"ask":            ask,
		"view":           view,
		"publish":        publish,
		"publish-binary": publishBinary,
		"socket":         socket,
		"fetch":          fetch,
		"sleep":          sleep,
		"sql":            sqlMethod(sqlmethods.FirstText),
		"sql-copy":       sqlMethod(sqlmethods.Copy),
		"sql-insert":     sqlMethod(sqlmethods.Insert),
		"sql-rollback":   sqlRollback,
		"log":            log,
		"trap":           trap,
		"spin":           spin,
		"alloc":          alloc,
	}.Answer)
}

func echo(request *shard.Request) (shard.Reply, error) {
	return shard.Reply{Headers: request.Headers, Body: request.Body}, nil
}

func put(request *shard.Request) (shard.Reply, error) {
	return shard.Reply{}, shard.Set(request.Key, request.Body)
}

func get(request *shard.Request) (shard.Reply, error) {
	value, is := shard.Get(request.Key)
	if !is {
		return shard.Reply{}, shard.NotFound("nothing is kept under this key")
	}
	return shard.Reply{Body: value}, nil
}

func remove(request *shard.Request) (shard.Reply, error) {
	return shard.Reply{}, shard.Delete(request.Key)
}

func scan(request *shard.Request) (shard.Reply, error) {
	keys := []string{}
	for key := range shard.Scan(string(request.Body)) {
		keys = append(keys, key)
	}
	return shard.JSON(keys)
}

func last(request *shard.Request) (shard.Reply, error) {
	var values []byte
	for _, value := range shard.Scan(string(request.Body), shardloom.Reverse(), shardloom.Limit(3)) {
		values = append(values, value...)
	}
	return shard.Reply{Body: values}, nil
}

func rollback(request *shard.Request) (shard.Reply, error) {
	if err := shard.Set(request.Key, request.Body); err != nil {
		return shard.Reply{}, err
	}
	return shard.Reply{}, shard.Failed("rolled back")
}

func refuse(as func(string) error) shard.Answer {
	return func(request *shard.Request) (shard.Reply, error) {
		text, err := text(request)
		if err != nil {
			return shard.Reply{}, err
		}
		return shard.Reply{}, as(text)
	}
}

func large(request *shard.Request) (shard.Reply, error) {
	length, err := decimal(request)
	return shard.Reply{Body: []byte(strings.Repeat("x", length))}, err
}

func place(*shard.Request) (shard.Reply, error) {
	here := shardloom.Here()
	return shard.JSON(struct {
		Shard      uint32 `json:"shard"`
		ShardCount uint32 `json:"shard_count"`
		Epoch      uint64 `json:"epoch"`
		Node       string `json:"node"`
		Workload   string `json:"workload"`
		Version    uint64 `json:"version"`
	}(here))
}

func config(request *shard.Request) (shard.Reply, error) {
	name, err := text(request)
	if err != nil {
		return shard.Reply{}, err
	}
	value, is := shardloom.Setting(name)
	if !is {
		return shard.Reply{}, shard.NotFound("there is no such setting")
	}
	return shard.Text(value), nil
}

func later(request *shard.Request) (shard.Reply, error) {
	milliseconds, err := decimal(request)
	if err != nil {
		return shard.Reply{}, err
	}
	due := shardloom.After(time.Duration(milliseconds) * time.Millisecond)
	return shard.Reply{}, shardloom.SetTimer("later", due, "put", []byte("fired"))
}

func repeat(request *shard.Request) (shard.Reply, error) {
	zone, err := text(request)
	if err != nil {
		return shard.Reply{}, err
	}
	dates := shardloom.Dates{Every: "1 second", First: "00:00", Zone: zone}
	return shard.Reply{}, shardloom.RepeatTimer("later", dates, "put", []byte("fired"))
}

func timers(*shard.Request) (shard.Reply, error) {
	names := []string{}
	for timer := range shardloom.Timers() {
		names = append(names, timer.Name)
	}
	return shard.JSON(names)
}

func cancel(*shard.Request) (shard.Reply, error) {
	was, err := shardloom.CancelTimer("later")
	return shard.Text(strconv.FormatBool(was)), err
}

func erase(*shard.Request) (shard.Reply, error) { return shard.Reply{}, shardloom.Erase() }

func send(request *shard.Request) (shard.Reply, error) {
	return shard.Reply{}, shardloom.Send(request.Key+"-sent", "put", request.Body)
}

func ask(request *shard.Request) (shard.Reply, error) {
	key, err := text(request)
	if err != nil {
		return shard.Reply{}, err
	}
	answer, err := shardloom.Ask(key, "get", nil)
	return shard.Reply{Body: answer}, err
}

func view(request *shard.Request) (shard.Reply, error) {
	value, _ := shard.Get(request.Key)
	return shard.Reply{Headers: []shard.Header{{Name: shardloom.FeedHeader, Value: "*"}}, Body: value}, nil
}

func publish(request *shard.Request) (shard.Reply, error) {
	data, err := text(request)
	if err == nil {
		err = shardloom.Hint("soon", data)
	}
	if err == nil {
		err = shard.Set(request.Key, request.Body)
	}
	if err == nil {
		err = shardloom.Publish("put", data)
	}
	if err == nil {
		err = shardloom.Recheck("*")
	}
	return shard.Reply{}, err
}

func publishBinary(request *shard.Request) (shard.Reply, error) {
	return shard.Reply{}, errors.Join(shardloom.HintBinary("soon", request.Body), shardloom.PublishBinary("put", request.Body))
}

func socket(request *shard.Request) (shard.Reply, error) {
	text := cmp.Or(request.Frame(), "none") + " " + request.Params().Get("name")
	return shard.Reply{Headers: []shard.Header{{Name: shardloom.FeedHeader, Value: "*"}}, Body: []byte(text)}, nil
}

// chunkRelay collects a body, and sends each chunk as an ephemeral event.
type chunkRelay struct{ body []byte }

func (relay *chunkRelay) Write(chunk []byte) (int, error) {
	relay.body = append(relay.body, chunk...)
	return len(chunk), shardloom.HintBinary("chunk", chunk)
}

func fetch(request *shard.Request) (shard.Reply, error) {
	if err := shard.Set(request.Key, []byte("before")); err != nil {
		return shard.Reply{}, err
	}
	outgoing, err := http.NewRequest(http.MethodPost, string(request.Body), strings.NewReader("ping"))
	if err != nil {
		return shard.Reply{}, err
	}
	outgoing.Header.Set("x-mine", "sent")
	response, err := http.DefaultClient.Do(outgoing)
	if err != nil {
		return shard.Reply{}, err
	}
	defer response.Body.Close()
	var relay chunkRelay
	if _, err := io.Copy(&relay, response.Body); err != nil {
		return shard.Reply{}, err
	}
	if err := shard.Set(request.Key+"/after", relay.body); err != nil {
		return shard.Reply{}, err
	}
	if response.StatusCode != http.StatusOK {
		return shard.Reply{}, fmt.Errorf("status %d", response.StatusCode)
	}
	return shard.Reply{Body: []byte(response.Header.Get("x-theirs") + " " + string(relay.body))}, nil
}

func sleep(request *shard.Request) (shard.Reply, error) {
	milliseconds, err := decimal(request)
	time.Sleep(time.Duration(milliseconds) * time.Millisecond)
	return shard.Reply{}, err
}

func sqlMethod(run func(body string) (string, error)) shard.Answer {
	return func(request *shard.Request) (shard.Reply, error) {
		reply, err := run(string(request.Body))
		return shard.Text(reply), err
	}
}

func sqlRollback(request *shard.Request) (shard.Reply, error) {
	_, err := sqlmethods.Insert(string(request.Body))
	return shard.Reply{}, cmp.Or(err, shard.Failed("rolled back"))
}

func log(request *shard.Request) (shard.Reply, error) {
	line, err := text(request)
	if err == nil {
		shardloom.Logger("conformance").Info(line)
	}
	return shard.Reply{}, err
}

func trap(*shard.Request) (shard.Reply, error) { panic("as asked") }

func spin(*shard.Request) (shard.Reply, error) {
	for {
	}
}

func alloc(request *shard.Request) (shard.Reply, error) {
	length, err := decimal(request)
	for taken := [][]byte{}; err == nil; {
		taken = append(taken, make([]byte, max(length, 1)))
	}
	return shard.Reply{}, err
}

func text(request *shard.Request) (string, error) {
	if !utf8.Valid(request.Body) {
		return "", shard.Invalid("the body must be UTF-8")
	}
	return string(request.Body), nil
}

var isDecimal = regexp.MustCompile(`^[0-9]{1,9}$`)

func decimal(request *shard.Request) (int, error) {
	if !isDecimal.Match(request.Body) {
		return 0, shard.Invalid("the body must be a decimal below 10^9")
	}
	return strconv.Atoi(string(request.Body))
}
