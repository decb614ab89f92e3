package sqlite

import (
	"errors"
	"fmt"
	"runtime"
	"sync"

	"shardloom/internal/host"
)

// The pool of database/sql and its goroutines outlive a call, and the next call may be for another object. All
// state that refers to an object therefore belongs to a call, and is invalidated when that call ends.
type call struct {
	// The open transaction. All connections share the host's single connection, so there is at most one.
	tx       *transaction
	openRows map[*rows]struct{}
	usedSQL  bool
}

var (
	// mutex guards the current call, its transaction and rows, and the host's connection.
	mutex   sync.Mutex
	current = &call{}
)

var (
	errCallEnded = errors.New("sqlite: a Tx or Rows cannot be used after its call has ended")
	errBusy      = &Error{Code: 5, Name: "SQLITE_BUSY", Message: "a transaction is open: run the statement on the Tx, or end it first"}
)

func init() { host.BeginSQLCall = beginCall }

func beginCall() (end func()) {
	mutex.Lock()
	defer mutex.Unlock()
	// In tests, a query to the same workload runs within its caller's call.
	outer, inner := current, &call{}
	current = inner
	return func() {
		if inner.end(outer) {
			// database/sql starts a goroutine for each Tx and cancellable query. They would accumulate in a
			// component whose handler never blocks, because nothing else schedules them.
			runtime.Gosched()
		}
	}
}

// end invalidates the call's transaction and rows, and reports whether it ran any statement. An open transaction
// is left to the host, which fails the call rather than lose its statements silently.
func (call *call) end(outer *call) (usedSQL bool) {
	mutex.Lock()
	defer mutex.Unlock()
	defer func() { current = outer }()
	call.rollBackCancelled()
	if call.tx != nil {
		call.tx.err = errCallEnded
	}
	for rows := range call.openRows {
		rows.remaining, rows.err = nil, errCallEnded
	}
	return call.usedSQL
}

// rollBackCancelled rolls back the transaction if its context is done. database/sql does so too, but from a
// goroutine that may not run until after the next statement, or in another call.
func (call *call) rollBackCancelled() {
	if tx := call.tx; tx != nil && tx.ctx.Err() != nil {
		_ = tx.abort(tx.ctx.Err())
	}
}

// execute runs a statement within tx, or outside any transaction if tx is nil. The caller holds the mutex.
func execute(schema *host.Schema, tx *transaction, statement *host.Statement) (*host.ResultSet, error) {
	current.rollBackCancelled()
	if tx != nil && tx.err != nil {
		return nil, tx.err
	}
	if tx != current.tx {
		return nil, errBusy
	}
	current.usedSQL = true
	result, err := host.ExecuteSQL(schema, statement)
	if err != nil && tx != nil && !host.InTransaction() {
		_ = tx.abort(fmt.Errorf("sqlite: the transaction was rolled back by an earlier error: %w", err))
	}
	return result, err
}
