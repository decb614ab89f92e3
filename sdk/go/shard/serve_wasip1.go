package shard

import (
	"runtime"
	"strings"
	"unicode/utf8"

	"shardloom/internal/abi"
	"shardloom/internal/host"
)

// answered is the last answer, which the host reads once the call is over: result<reply, failure>, and what it refers to.
var answered struct {
	words   [5]uint32
	reply   Reply
	headers [][4]uint32
	text    string
}

//go:wasmexport shardloom:shard/handler@0.1.0#handle
func handle(key, method string, headers, headersLen uint32, body string) *[5]uint32 {
	request := &Request{Key: strings.Clone(key), Method: strings.Clone(method), Body: []byte(body)}
	for _, header := range abi.Records(headers, headersLen, 16) {
		request.Headers = append(request.Headers, Header{header.Text(0), header.Text(8)})
	}
	abi.Entered()
	endSQLCall := host.BeginSQLCall()
	reply, err := serving(request)
	endSQLCall()
	if host.AtCallEnd != nil {
		host.AtCallEnd()
	}
	if err != nil {
		failure := FailureOf(err)
		answered.text = strings.ToValidUTF8(failure.Text, string(utf8.RuneError))
		address, length := abi.Words(answered.text)
		answered.words = [5]uint32{1, uint32(failure.Kind), address, length}
	} else {
		answered.reply = reply
		answered.headers = make([][4]uint32, 0, len(reply.Headers)+1)
		for _, header := range reply.Headers {
			name, nameLen := abi.Words(header.Name)
			value, valueLen := abi.Words(header.Value)
			answered.headers = append(answered.headers, [4]uint32{name, nameLen, value, valueLen})
		}
		body, bodyLen := abi.Words(abi.View(reply.Body))
		// There is room for one more, so that even an empty list has an address.
		list := abi.Address(&answered.headers[:1][0])
		answered.words = [5]uint32{0, list, uint32(len(reply.Headers)), body, bodyLen}
	}
	runtime.KeepAlive(request)
	return &answered.words
}
