// What node_test.go runs as the tests of a project: with the setting GREETING, on a machine in Tokyo, and without package fetch.
package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"shardloom/world"
)

var atTheTop = os.Getenv("GREETING")

func within(call func() any) string {
	handler := func(response http.ResponseWriter, _ *http.Request) { fmt.Fprint(response, call()) }
	return world.Request(http.HandlerFunc(handler), "GET", "/", "").Body.String()
}

func TestSettingsAreTheOnlyVariablesOfACallBesideTheTestsOwn(t *testing.T) {
	world.Reset()
	world.Set("GREETING", "hi")
	t.Setenv("OF_THE_TEST", "1")
	seen := within(func() any { return os.ExpandEnv("$GREETING,$OF_THE_TEST,$OF_THE_MACHINE") })
	if atTheTop != "hello" || seen != "hi,1," || os.Getenv("OF_THE_MACHINE") != "1" {
		t.Errorf("%q at the top, %q in the call", atTheTop, seen)
	}
}

func TestLocalTimeIsUTC(t *testing.T) {
	if seen := within(func() any { return time.Unix(0, 0).Hour() }); seen != "0" {
		t.Errorf("1970 began at %s", seen)
	}
}

func TestARequestSaysWhatToImport(t *testing.T) {
	other := httptest.NewServer(http.NotFoundHandler())
	defer other.Close()
	seen := within(func() any {
		_, err := http.Get(other.URL)
		return err
	})
	if !strings.Contains(seen, `import _ "shardloom/fetch"`) {
		t.Errorf("it says %s", seen)
	}
}
