package test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"shardloom"
	"shardloom/shard"
	"shardloom/world"
)

// tell hints, publishes and rechecks with the method as the topic. Then it fails, if the body says so.
func tell(request *shard.Request) (shard.Reply, error) {
	topic, data := request.Method, string(request.Body)
	err := errors.Join(shardloom.Hint(topic, "soon"), shardloom.Publish(topic, data), shardloom.Recheck(topic))
	if data == "fail" {
		err = shard.Conflict("as asked")
	}
	return shard.Reply{}, err
}

func TestATestReadsOnceWhatWasToldAndOfAFailedCallOnlyHints(t *testing.T) {
	world.Reset()
	world.Call(tell, "b7", "moved", "grün")
	world.Call(tell, "b8", "moved", "fail")
	expected := []world.Telling{
		{Key: "b7", Kind: "hint", Topic: "moved", Data: "soon"},
		{Key: "b7", Kind: "event", Topic: "moved", Data: "grün"},
		{Key: "b7", Kind: "recheck", Topic: "moved"},
		{Key: "b8", Kind: "hint", Topic: "moved", Data: "soon"},
	}
	if told := world.Told(); !slices.Equal(told, expected) {
		t.Errorf("followers hear %v", told)
	}
	if told := world.Told(); len(told) != 0 {
		t.Errorf("and then %v", told)
	}
}

func TestWhatIsNotToldIsARefusal(t *testing.T) {
	world.Reset()
	for name, try := range map[string]func() (shard.Reply, error){
		"a topic with a comma": func() (shard.Reply, error) { return world.Call(tell, "b7", "a,b", "") },
		"too much":             func() (shard.Reply, error) { return world.Call(tell, "b7", "moved", strings.Repeat("x", 5<<20)) },
		"bytes":                func() (shard.Reply, error) { return world.Call(tell, "b7", "moved", "\xff") },
	} {
		if _, err := try(); err == nil || shard.FailureOf(err).Kind != shard.IsInvalid {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := world.Ask(tell, "b7", "moved", ""); err == nil || shard.FailureOf(err).Kind != shard.IsFailed {
		t.Errorf("a question: %v", err)
	}
}

func TestBinaryEvents(t *testing.T) {
	world.Reset()
	_, err := world.Call(func(request *shard.Request) (shard.Reply, error) {
		return shard.Reply{}, errors.Join(shardloom.HintBinary("soon", nil), shardloom.PublishBinary("moved", request.Body))
	}, "b7", "", "\xff\x00")
	must(t, err)
	expected := []world.Telling{
		{Key: "b7", Kind: "binary-hint", Topic: "soon"},
		{Key: "b7", Kind: "binary-event", Topic: "moved", Data: "\xff\x00"},
	}
	if told := world.Told(); !slices.Equal(told, expected) {
		t.Errorf("got %q", told)
	}
}

func TestFrameTypeAndURLParameters(t *testing.T) {
	request := shard.Request{Headers: []shard.Header{
		{Name: "shardloom-frame", Value: "binary"},
		{Name: "shardloom-params", Value: "a+b=%C3%BC%26&bad=%"},
	}}
	if params := request.Params(); request.Frame() != "binary" || params.Get("a b") != "ü&" || params.Has("bad") {
		t.Errorf("got %q, %v", request.Frame(), params)
	}
}
