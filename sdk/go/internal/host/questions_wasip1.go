package host

import "shardloom/internal/abi"

//go:wasmimport shardloom:shard/questions@0.1.0 ask
func questionsAsk(isOther bool, workload, key, method, body string, answer *abi.Answer)

// Ask puts a question to an object; an empty workload is this one.
func Ask(workload, key, method string, body []byte) ([]byte, error) {
	abi.Begin()
	defer abi.End()
	var answer abi.Answer
	questionsAsk(workload != "", workload, key, method, abi.View(body), &answer)
	record := answer.Record()
	if record.Byte(0) == 0 {
		return record.Bytes(4), nil
	}
	cases := [...]AskCase{AskInvalid, AskRefused, AskDeclined, AskFailed}
	return nil, &AskError{cases[record.Byte(4)], record.Text(8)}
}
