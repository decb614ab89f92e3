//go:build !wasip1

package host

import (
	"bufio"
	"encoding/hex"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
)

// pipe leads to `shardloom world`, which keeps the state of a test by the rules of a cluster.
type pipe struct {
	program string
	asked   io.Writer
	answers *bufio.Reader
}

// opened is the one pipe of this process. The other process ends with this one.
var opened = sync.OnceValue(func() pipe {
	_, source, _, _ := runtime.Caller(0)
	sdk := filepath.Join(source, "..", "..", "..")
	command := exec.Command(program(sdk), "world", sdk)
	command.Stderr = os.Stderr
	asked, _ := command.StdinPipe()
	answers, _ := command.StdoutPipe()
	if err := command.Start(); err != nil {
		panic(fmt.Sprintf("tests run on `shardloom world`, which does not start: %v. Put shardloom on the PATH, or say where it is in SHARDLOOM_BIN", err))
	}
	return pipe{command.Path, asked, bufio.NewReader(answers)}
})

// program is the one that is named, or the one that has made the project, or the one on the path.
func program(sdk string) string {
	if named := os.Getenv("SHARDLOOM_BIN"); named != "" {
		return named
	}
	note, _ := os.ReadFile(filepath.Join(sdk, ".shardloom-program"))
	if maker, err := exec.LookPath(strings.TrimSpace(string(note))); err == nil {
		return maker
	}
	return "shardloom"
}

// try sends a line, and gives the values of the answer; nil is no value. An error is a [Refusal].
func try(word string, values ...any) ([][]byte, error) {
	line := []byte(word)
	for _, value := range values {
		line = append(line, ' ')
		switch value := value.(type) {
		case nil:
			line = append(line, '-')
		case []byte:
			line = hex.AppendEncode(line, value)
		default:
			line = hex.AppendEncode(line, fmt.Append(nil, value))
		}
	}
	pipe := opened()
	// Where this fails, no answer comes.
	_, _ = pipe.asked.Write(append(line, '\n'))
	answer, err := pipe.answers.ReadString('\n')
	if err != nil {
		panic(fmt.Sprintf("`%s world` has ended: it has said why on standard error", pipe.program))
	}
	words := strings.Split(strings.TrimSuffix(answer, "\n"), " ")
	said := make([][]byte, len(words)-1)
	for at, word := range words[1:] {
		if word != "-" {
			said[at], _ = hex.DecodeString(word)
		}
	}
	switch words[0] {
	case "ok":
		return said, nil
	case "error":
		panic(string(said[0]))
	case "quota-exceeded":
		return nil, noRoom
	default:
		return nil, fault(string(said[0]))
	}
}

// ask is try for what is never refused.
func ask(word string, values ...any) [][]byte {
	said, err := try(word, values...)
	if err != nil {
		panic(err)
	}
	return said
}

// orNone has an empty text be no value.
func orNone(text string) any {
	if text == "" {
		return nil
	}
	return text
}

// number reads a value of an answer; no value is 0.
func number(value []byte) uint64 {
	number, _ := strconv.ParseUint(string(value), 10, 64)
	return number
}
