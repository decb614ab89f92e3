//go:build !wasip1

package host

import (
	"bufio"
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"time"
)

// answerWaitMax is how long an answer is waited for. One takes less than a millisecond, so only a process that hangs meets this.
const answerWaitMax = time.Minute

// sqlWaitMax is the timeout of a statement, which may have to compile SQLite first.
const sqlWaitMax = 10 * time.Minute

const silent = "the test host is not responding: check that the shardloom binary in SHARDLOOM_BIN or PATH matches this SDK's version"

// pipe leads to `shardloom test-host`, which keeps the state of a test by the rules of a cluster.
type pipe struct {
	program        string
	asked, answers *os.File
	lines          *bufio.Reader
	// Whether an answer has not come in time: it would be taken for that of the next line.
	isSilent bool
	// Serializes the commands of goroutines, such as those of database/sql.
	mutex sync.Mutex
}

// opened is the one pipe of this process. The other process ends with this one.
var opened = sync.OnceValue(func() *pipe {
	_, source, _, _ := runtime.Caller(0)
	sdk := filepath.Join(source, "..", "..", "..")
	pipe, err := start(exec.Command(program(sdk), "test-host", sdk))
	if err != nil {
		panic(fmt.Sprintf("the test host failed to start: %v. Add shardloom to PATH, or set SHARDLOOM_BIN", err))
	}
	return pipe
})

// start makes the pipes itself: those of a command promise no deadlines.
func start(command *exec.Cmd) (*pipe, error) {
	input, asked, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer input.Close()
	answers, output, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer output.Close()
	command.Stdin, command.Stdout, command.Stderr = input, output, os.Stderr
	return &pipe{program: command.Path, asked: asked, answers: answers, lines: bufio.NewReader(answers)}, command.Start()
}

// exchange gives the line that answers this one.
func (pipe *pipe) exchange(line []byte) string {
	pipe.mutex.Lock()
	defer pipe.mutex.Unlock()
	if pipe.isSilent {
		panic(silent)
	}
	// Where a system has no deadlines for pipes, the wait has none.
	deadline := time.Now().Add(answerWaitMax)
	if bytes.HasPrefix(line, []byte("sql ")) {
		deadline = time.Now().Add(sqlWaitMax)
	}
	_, _ = pipe.asked.SetWriteDeadline(deadline), pipe.answers.SetReadDeadline(deadline)
	// Where this fails, no answer comes.
	_, _ = pipe.asked.Write(append(line, '\n'))
	answer, err := pipe.lines.ReadString('\n')
	if errors.Is(err, os.ErrDeadlineExceeded) {
		pipe.isSilent = true
		panic(silent)
	}
	if err != nil {
		panic(fmt.Sprintf("the test host (%s) exited: check stderr for the cause", pipe.program))
	}
	return strings.TrimSuffix(answer, "\n")
}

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

// send sends a line, and gives the first word and the values of the answer; nil is no value. It panics at a mistake of the test.
func send(word string, values ...any) (string, [][]byte) {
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
	words := strings.Split(opened().exchange(line), " ")
	said := make([][]byte, len(words)-1)
	for at, word := range words[1:] {
		if word != "-" {
			said[at], _ = hex.DecodeString(word)
		}
	}
	if words[0] == "error" {
		panic(string(said[0]))
	}
	return words[0], said
}

// try sends a line, and gives the values of the answer. An error is a [Refusal].
func try(word string, values ...any) ([][]byte, error) {
	switch first, said := send(word, values...); first {
	case "ok":
		return said, nil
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
