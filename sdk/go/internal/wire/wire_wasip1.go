// Package wire is what all messages of wasi:http 0.2 are made of, whichever way they go: headers and bodies.
package wire

import (
	"io"
	"net/http"
	"runtime"
	"strings"

	"shardloom/internal/abi"
)

//go:wasmimport wasi:http/types@0.2.0 [method]incoming-body.stream
func incomingBodyStream(body uint32, answer *abi.Answer)

//go:wasmimport wasi:http/types@0.2.0 [resource-drop]incoming-body
func incomingBodyDrop(body uint32)

//go:wasmimport wasi:http/types@0.2.0 [method]fields.entries
func fieldsEntries(fields uint32, answer *abi.Answer)

//go:wasmimport wasi:http/types@0.2.0 [static]fields.from-list
func fieldsFromList(pairs, length uint32, answer *abi.Answer)

//go:wasmimport wasi:http/types@0.2.0 [resource-drop]fields
func fieldsDrop(fields uint32)

//go:wasmimport wasi:http/types@0.2.0 [method]outgoing-body.write
func outgoingBodyWrite(body uint32, answer *abi.Answer)

//go:wasmimport wasi:http/types@0.2.0 [static]outgoing-body.finish
func outgoingBodyFinish(body uint32, hasTrailers bool, trailers uint32, answer *abi.Answer)

//go:wasmimport wasi:io/streams@0.2.0 [method]input-stream.blocking-read
func inputStreamRead(stream uint32, most uint64, answer *abi.Answer)

//go:wasmimport wasi:io/streams@0.2.0 [resource-drop]input-stream
func inputStreamDrop(stream uint32)

//go:wasmimport wasi:io/streams@0.2.0 [method]output-stream.check-write
func outputStreamCheck(stream uint32, answer *abi.Answer)

//go:wasmimport wasi:io/streams@0.2.0 [method]output-stream.write
func outputStreamWrite(stream uint32, part string, answer *abi.Answer)

//go:wasmimport wasi:io/streams@0.2.0 [method]output-stream.flush
func outputStreamFlush(stream uint32, answer *abi.Answer)

//go:wasmimport wasi:io/streams@0.2.0 [method]output-stream.subscribe
func outputStreamSubscribe(stream uint32) uint32

//go:wasmimport wasi:io/streams@0.2.0 [resource-drop]output-stream
func outputStreamDrop(stream uint32)

//go:wasmimport wasi:io/poll@0.2.0 [method]pollable.block
func pollableBlock(pollable uint32)

//go:wasmimport wasi:io/poll@0.2.0 [resource-drop]pollable
func pollableDrop(pollable uint32)

//go:wasmimport wasi:io/error@0.2.0 [resource-drop]error
func errorDrop(err uint32)

//go:wasmimport wasi:http/types@0.2.0 [resource-drop]outgoing-body
func outgoingBodyDrop(body uint32)

//go:wasmimport wasi:io/streams@0.2.0 [method]input-stream.subscribe
func inputStreamSubscribe(stream uint32) uint32

// Methods are those of `wasi:http` that have a name, in their order.
var Methods = [...]string{"GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH"}

// The most that is asked of the host at once, in bytes.
const readBytesMax = 1 << 16

// Header reads headers that have come, and gives their handle back.
func Header(fields uint32) http.Header {
	abi.Begin()
	defer abi.End()
	defer fieldsDrop(fields)
	var answer abi.Answer
	fieldsEntries(fields, &answer)
	header := http.Header{}
	for _, entry := range answer.Record().List(0, 16) {
		header.Add(entry.Text(0), entry.Text(8))
	}
	return header
}

// Fields gives headers to the host; false where one has a character that none may have.
func Fields(header http.Header) (fields uint32, isTaken bool) {
	var pairs [][4]uint32
	for name, values := range header {
		for _, value := range values {
			if !isHosts(name) {
				name, nameLen := abi.Words(name)
				value, valueLen := abi.Words(value)
				pairs = append(pairs, [4]uint32{name, nameLen, value, valueLen})
			}
		}
	}
	var answer abi.Answer
	list := uint32(4)
	if len(pairs) > 0 {
		list = abi.Address(&pairs[0])
	}
	fieldsFromList(list, uint32(len(pairs)), &answer)
	runtime.KeepAlive(header)
	runtime.KeepAlive(pairs)
	return answer.Record().Word(4), answer.Record().Byte(0) == 0
}

// isHosts tells the headers that are the host's to set, which a component may not.
func isHosts(name string) bool {
	switch strings.ToLower(name) {
	case "connection", "host", "http2-settings", "keep-alive", "proxy-connection", "transfer-encoding", "upgrade":
		return true
	}
	return false
}

// Pollable tells that something can go on.
type Pollable uint32

// Drop gives the handle back.
func (pollable Pollable) Drop() { pollableDrop(uint32(pollable)) }

// Wait waits for a pollable, unless there is an error, and drops it.
type Wait func(Pollable) error

// Block is a [Wait] during which no goroutine runs.
func Block(pollable Pollable) error {
	pollableBlock(uint32(pollable))
	pollable.Drop()
	return nil
}

// Incoming is a body that comes.
type Incoming struct{ body, stream uint32 }

// IncomingOf opens a body.
func IncomingOf(body uint32) Incoming {
	var answer abi.Answer
	incomingBodyStream(body, &answer)
	return Incoming{body, answer.Record().Word(4)}
}

// Subscribe tells when Read does not block.
func (incoming Incoming) Subscribe() Pollable { return Pollable(inputStreamSubscribe(incoming.stream)) }

// Read gives the next part. The error is io.EOF at the end, and io.ErrUnexpectedEOF where the body has broken off.
func (incoming Incoming) Read() ([]byte, error) {
	abi.Begin()
	defer abi.End()
	var answer abi.Answer
	inputStreamRead(incoming.stream, readBytesMax, &answer)
	record := answer.Record()
	switch {
	case !failed(record, 4):
		return record.Bytes(4), nil
	case record.Byte(4) == 0:
		return nil, io.ErrUnexpectedEOF
	default:
		return nil, io.EOF
	}
}

// Drop gives the handles back.
func (incoming Incoming) Drop() {
	inputStreamDrop(incoming.stream)
	incomingBodyDrop(incoming.body)
}

// Outgoing is a body that goes.
type Outgoing struct{ body, stream uint32 }

// OutgoingOf opens a body.
func OutgoingOf(body uint32) Outgoing {
	var answer abi.Answer
	outgoingBodyWrite(body, &answer)
	return Outgoing{body, answer.Record().Word(4)}
}

// Write writes bytes and sends them off, as many at once as the host takes. The error is io.ErrClosedPipe where it takes no more.
func (outgoing Outgoing) Write(part []byte, wait Wait) error {
	var answer abi.Answer
	record := answer.Record()
	for len(part) > 0 {
		if outputStreamCheck(outgoing.stream, &answer); failed(record, 8) {
			return io.ErrClosedPipe
		}
		room := record.Long(8)
		if room == 0 {
			if err := wait(Pollable(outputStreamSubscribe(outgoing.stream))); err != nil {
				return err
			}
			continue
		}
		count := min(room, uint64(len(part)))
		if outputStreamWrite(outgoing.stream, abi.View(part[:count]), &answer); failed(record, 4) {
			return io.ErrClosedPipe
		}
		part = part[count:]
	}
	if outputStreamFlush(outgoing.stream, &answer); failed(record, 4) {
		return io.ErrClosedPipe
	}
	return nil
}

// Finish says that the body is whole.
func (outgoing Outgoing) Finish() {
	abi.Begin()
	defer abi.End()
	outputStreamDrop(outgoing.stream)
	var answer abi.Answer
	outgoingBodyFinish(outgoing.body, false, 0, &answer)
}

// Abandon says that the body breaks off.
func (outgoing Outgoing) Abandon() {
	outputStreamDrop(outgoing.stream)
	outgoingBodyDrop(outgoing.body)
}

// failed is whether an answer is a `stream-error`, which lies at an offset.
func failed(record abi.Record, offset uintptr) bool {
	if record.Byte(0) == 0 {
		return false
	}
	if record.Byte(offset) == 0 {
		errorDrop(record.Word(offset + 4))
	}
	return true
}
