// What node_test.go deploys: it asks the host of the setting OTHER in many ways, and says what has come of it.
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand"
	"net/http"
	"os"
	"strings"
	"testing/iotest"
	"time"

	"shardloom/fetch"
	"shardloom/web"
)

var (
	other = os.Getenv("OTHER")
	drawn = rand.Uint64()
)

func init() {
	web.Serve(http.HandlerFunc(func(response http.ResponseWriter, request *http.Request) {
		fmt.Fprint(response, ways[request.URL.Path[1:]]())
	}))
}

func main() {}

var ways = map[string]func() string{
	"get":      func() string { return told(http.Get(other + "/echo?a=b%20c")) },
	"redirect": func() string { return told(http.Get(other + "/redirect")) },
	"post":     func() string { return told(http.Post(other+"/echo", "text/plain", strings.NewReader("tea"))) },
	"chunks": func() string {
		return told(http.Post(other+"/echo", "text/plain", iotest.OneByteReader(strings.NewReader("tea"))))
	},
	"method": func() string {
		request, _ := http.NewRequest("PURGE", other+"/echo", nil)
		request.SetBasicAuth("ada", "tea")
		return told((&http.Client{Transport: fetch.Transport}).Do(request))
	},
	"large": func() string {
		sent := bytes.Repeat([]byte("0123456789"), 600_000)
		return fmt.Sprint(told(http.Post(other+"/back", "text/plain", bytes.NewReader(sent))) == "200 OK "+string(sent))
	},
	"unreadable": func() string {
		return told(http.Post(other+"/echo", "text/plain", iotest.ErrReader(errors.New("no such file"))))
	},
	"broken": func() string { return told(http.Get(other + "/broken")) },
	"timeout": func() string {
		_, err := (&http.Client{Timeout: 50 * time.Millisecond}).Get(other + "/silent")
		return fmt.Sprint(os.IsTimeout(err))
	},
	"cancel": func() string {
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		request, _ := http.NewRequestWithContext(ctx, "GET", other+"/stalled", nil)
		response, err := http.DefaultClient.Do(request)
		time.AfterFunc(20*time.Millisecond, cancel)
		return told(response, err)
	},
	"together": func() string {
		first := make(chan string)
		go func() { first <- told(http.Get(other + "/meet")) }()
		return told(http.Get(other+"/meet")) + ", " + <-first
	},
	// More than an instance may have at once, and than it has handles for.
	"many": func() string {
		for range 150 {
			response, err := http.Get(other + "/stalled")
			if err != nil {
				return err.Error()
			}
			response.Body.Close()
		}
		return "all"
	},
	"clone": func() string {
		return told((&http.Client{Transport: http.DefaultTransport.(*http.Transport).Clone()}).Get(other))
	},
	"own":   func() string { return told((&http.Client{Transport: &http.Transport{}}).Get("http://other.invalid")) },
	"https": func() string { return told(http.Get(strings.Replace(other, "http:", "https:", 1))) },
	"zone": func() string {
		zone, err := time.LoadLocation("Europe/Berlin")
		if err != nil {
			return err.Error()
		}
		return time.Unix(1_750_000_000, 0).In(zone).Format("15:04 MST")
	},
	"drawn": func() string { return fmt.Sprint(drawn) },
}

func told(response *http.Response, err error) string {
	if err != nil {
		return err.Error()
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return err.Error()
	}
	return response.Status + " " + string(body)
}
