package shardloom

import (
	"net/url"
	"strings"
)

// Origin is where a call comes from.
type Origin struct {
	Kind OriginKind
	// Who has sent the message or asks the question; zero for the other kinds.
	Sender Sender
	// The name of the timer, or the id of the socket.
	Name string
}

// OriginKind tells what makes a call.
type OriginKind int

// The kinds of an [Origin].
const (
	// The node says something that this SDK does not know.
	FromUnknown OriginKind = iota
	// A client calls or asks. The question that opens a socket is a client's, too.
	FromClient
	FromTimer
	FromMessage
	// An object asks.
	FromQuestion
	// An admin asks all objects.
	FromAdmin
	// A socket has got a message, or has ended.
	FromSocket
)

// OriginOf reads the header [FromHeader], which is empty for a client. The node sets it, and no client can.
func OriginOf(header string) Origin {
	word, rest, hasRest := strings.Cut(header, " ")
	switch {
	case header == "":
		return Origin{Kind: FromClient}
	case header == "question":
		return Origin{Kind: FromAdmin}
	case word == "timer" && hasRest:
		return Origin{Kind: FromTimer, Name: rest}
	case word == "socket" && hasRest:
		return Origin{Kind: FromSocket, Name: rest}
	case word == "message":
		return originIn(FromMessage, rest)
	case word == "question":
		return originIn(FromQuestion, rest)
	default:
		return Origin{}
	}
}

// originIn reads a workload, a space and a key.
func originIn(kind OriginKind, who string) Origin {
	words := strings.Split(who, " ")
	if len(words) != 2 {
		return Origin{}
	}
	key, err := url.PathUnescape(words[1])
	if err != nil {
		return Origin{}
	}
	return Origin{Kind: kind, Sender: Sender{Workload: words[0], Key: key}}
}
