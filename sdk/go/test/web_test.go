package test

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"shardloom"
	"shardloom/web"
	"shardloom/world"
)

func TestAResponseOf5xxTakesBackWhatWasWritten(t *testing.T) {
	world.Reset()
	const visits = web.Bucket("visits")
	answer := http.HandlerFunc(func(response http.ResponseWriter, request *http.Request) {
		sum, err := visits.Increment("all", 1)
		if err != nil {
			t.Error(err)
		}
		if request.Method == "DELETE" {
			response.WriteHeader(http.StatusInternalServerError)
		}
		fmt.Fprint(response, sum)
	})
	for _, step := range []struct{ method, says string }{{"GET", "1"}, {"DELETE", "2"}, {"GET", "2"}} {
		if said := world.Request(answer, step.method, "/ada", "").Body.String(); said != step.says {
			t.Errorf("%s says %s", step.method, said)
		}
	}
}

func TestATimerThatFailsIsTriedAgain(t *testing.T) {
	world.Reset()
	tries := 0
	answer := http.HandlerFunc(func(response http.ResponseWriter, request *http.Request) {
		if request.URL.Path == "/ada/remind" {
			if tries++; tries < 3 {
				response.WriteHeader(http.StatusServiceUnavailable)
			}
			return
		}
		if err := shardloom.SetTimer("remind", shardloom.After(time.Second), "/ada/remind", nil); err != nil {
			t.Error(err)
		}
	})
	world.Request(answer, "GET", "/ada", "")
	if ended := world.Advance(time.Minute); len(ended) != 3 || ended[2].Response.Code != http.StatusOK {
		t.Errorf("it ended with %v", ended)
	}
}

func TestTheKeysOfABucketAreReadPageByPage(t *testing.T) {
	world.Reset()
	const many = web.Bucket("many")
	// More than one call may write.
	for i := range 2500 {
		if err := many.Set(fmt.Sprintf("%04d", i), nil); err != nil {
			t.Fatal(err)
		}
	}
	world.Request(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		count := 0
		for key, err := range many.Keys() {
			if err != nil || key != fmt.Sprintf("%04d", count) {
				t.Fatalf("key %d is %q, %v", count, key, err)
			}
			count++
		}
		if count != 2500 {
			t.Errorf("there are %d keys", count)
		}
	}), "GET", "/ada", "")
}

func TestNumbersAreAddedBelowZeroAndUpToTheirBounds(t *testing.T) {
	world.Reset()
	// This bucket has a name, too, and it is not the state of shard handlers.
	const numbers = web.Bucket("")
	world.Request(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		for _, step := range []struct {
			kept  string
			delta int64
			then  string
		}{
			{"5", -7, "-2"}, {"-7", 5, "-2"}, {"-7", 9, "2"}, {"9223372036854775806", 1, "9223372036854775807"},
			{"9223372036854775807", 1, ""}, {"-9223372036854775808", -1, ""}, {"", 1, ""}, {"x", 1, ""},
		} {
			if err := numbers.Set("n", []byte(step.kept)); err != nil {
				t.Fatal(err)
			}
			sum, err := numbers.Increment("n", step.delta)
			if (err != nil) != (step.then == "") || (err == nil && fmt.Sprint(sum) != step.then) {
				t.Errorf("%q and %d are %d, %v", step.kept, step.delta, sum, err)
			}
		}
	}), "GET", "/ada", "")
}
