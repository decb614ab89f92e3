package host

import "shardloom/internal/abi"

//go:wasmimport shardloom:shard/feed@0.1.0 publish
func feedPublish(topic, data string, answer *abi.Answer)

//go:wasmimport shardloom:shard/feed@0.1.0 hint
func feedHint(topic, data string, answer *abi.Answer)

//go:wasmimport shardloom:shard/feed@0.1.0 recheck
func feedRecheck(topic string, answer *abi.Answer)

//go:wasmimport shardloom:shard/binary-feed@0.1.0 publish
func binaryFeedPublish(topic, data string, answer *abi.Answer)

//go:wasmimport shardloom:shard/binary-feed@0.1.0 hint
func binaryFeedHint(topic, data string, answer *abi.Answer)

// PublishBinary publishes a binary event after the call commits.
func PublishBinary(topic string, data []byte) error {
	return told(func(answer *abi.Answer) { binaryFeedPublish(topic, abi.View(data), answer) })
}

// HintBinary sends a binary ephemeral event immediately.
func HintBinary(topic string, data []byte) error {
	return told(func(answer *abi.Answer) { binaryFeedHint(topic, abi.View(data), answer) })
}

// Publish tells followers once the call is committed.
func Publish(topic, data string) error {
	return told(func(answer *abi.Answer) { feedPublish(topic, data, answer) })
}

// Hint tells followers at once.
func Hint(topic, data string) error {
	return told(func(answer *abi.Answer) { feedHint(topic, data, answer) })
}

// Recheck has followers checked again once the call is committed.
func Recheck(topic string) error {
	return told(func(answer *abi.Answer) { feedRecheck(topic, answer) })
}

// told calls a function whose answer is nothing or a `feed-error`, all three cases of which have words.
func told(tell func(*abi.Answer)) error {
	abi.Begin()
	defer abi.End()
	var answer abi.Answer
	tell(&answer)
	record := answer.Record()
	if record.Byte(0) == 0 {
		return nil
	}
	// The last case, `refused`, says nothing against topic and data.
	return &Refusal{IsFault: record.Byte(4) < 2, Words: record.Text(8)}
}
