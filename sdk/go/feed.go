package shardloom

import (
	"unicode/utf8"

	"shardloom/internal/host"
)

// FeedHeader is the header by which an answer lets a client follow. It names topics, with commas between them, or "*" for all.
const FeedHeader = "shardloom-feed"

// FrameHeader holds the frame type of a WebSocket message: "text" or "binary". In a reply, it selects the
// reply's frame type, and "none" sends nothing.
const FrameHeader = "shardloom-frame"

// Publish tells those who follow the object of the call, once the call is committed. An error is a [*Refusal]: there can be no such
// topic, the data is over a bound or no UTF-8, the call is a question, or its response has begun.
func Publish(topic, data string) error { return tell(host.Publish, topic, data) }

// Hint is [Publish] at once, whatever becomes of the call. Nothing is kept: a hint may be missing, or come twice.
func Hint(topic, data string) error { return tell(host.Hint, topic, data) }

// PublishBinary is like [Publish], but sends any bytes. A WebSocket receives them as a binary message.
func PublishBinary(topic string, data []byte) error {
	return tell(func(topic, _ string) error { return host.PublishBinary(topic, data) }, topic, "")
}

// HintBinary is like [Hint], but sends any bytes.
func HintBinary(topic string, data []byte) error {
	return tell(func(topic, _ string) error { return host.HintBinary(topic, data) }, topic, "")
}

// Recheck has the question of followers with this topic asked again, once the call is committed; "*" means all followers. They get
// nothing more until the answer lets them go on.
func Recheck(topic string) error {
	return tell(func(topic, _ string) error { return host.Recheck(topic) }, topic, "")
}

// tell refuses what the host would take for a trap.
func tell(by func(topic, data string) error, topic, data string) error {
	if !utf8.ValidString(topic) || !utf8.ValidString(data) {
		return &Refusal{IsFault: true, Words: "topic and data must be UTF-8"}
	}
	return by(topic, data)
}
