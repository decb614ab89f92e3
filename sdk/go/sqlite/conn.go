package sqlite

import (
	"context"
	"database/sql/driver"

	"shardloom/internal/host"
)

// conn is a handle to the host's connection. It holds nothing of an object, so the pool can keep it between calls.
type conn struct {
	schema *host.Schema
	// The transaction, until database/sql commits or rolls it back.
	tx *transaction
}

// stmt holds only the text, because the host caches prepared statements. Syntax errors appear when it runs.
type stmt struct {
	conn *conn
	text string
}

type result struct{ changes, lastInsertRowID int64 }

var (
	_ driver.ConnBeginTx      = (*conn)(nil)
	_ driver.ExecerContext    = (*conn)(nil)
	_ driver.QueryerContext   = (*conn)(nil)
	_ driver.SessionResetter  = (*conn)(nil)
	_ driver.Validator        = (*conn)(nil)
	_ driver.StmtExecContext  = stmt{}
	_ driver.StmtQueryContext = stmt{}
)

func (conn *conn) ExecContext(ctx context.Context, text string, args []driver.NamedValue) (driver.Result, error) {
	mutex.Lock()
	defer mutex.Unlock()
	resultSet, err := conn.execute(ctx, text, args)
	if err != nil {
		return nil, err
	}
	return result{resultSet.Changes, resultSet.LastInsertRowID}, nil
}

func (conn *conn) QueryContext(ctx context.Context, text string, args []driver.NamedValue) (driver.Rows, error) {
	mutex.Lock()
	defer mutex.Unlock()
	resultSet, err := conn.execute(ctx, text, args)
	if err != nil {
		return nil, err
	}
	return openRows(resultSet), nil
}

func (conn *conn) execute(ctx context.Context, text string, args []driver.NamedValue) (*host.ResultSet, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	statement, err := bind(text, args)
	if err != nil {
		return nil, err
	}
	return execute(conn.schema, conn.tx, statement)
}

// BeginTx accepts every isolation level, because an object's calls are serializable.
func (conn *conn) BeginTx(ctx context.Context, options driver.TxOptions) (driver.Tx, error) {
	mutex.Lock()
	defer mutex.Unlock()
	tx, err := begin(ctx, conn, options.ReadOnly)
	if err != nil {
		return nil, err
	}
	conn.tx = tx
	return tx, nil
}

func (conn *conn) Begin() (driver.Tx, error) {
	return conn.BeginTx(context.Background(), driver.TxOptions{})
}

func (conn *conn) Prepare(text string) (driver.Stmt, error) { return stmt{conn, text}, nil }

func (*conn) Close() error { return nil }

// ResetSession and IsValid let database/sql keep the connection after a cancelled transaction.
func (*conn) ResetSession(context.Context) error { return nil }

func (*conn) IsValid() bool { return true }

func (stmt stmt) ExecContext(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	return stmt.conn.ExecContext(ctx, stmt.text, args)
}

func (stmt stmt) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	return stmt.conn.QueryContext(ctx, stmt.text, args)
}

func (stmt stmt) Exec(values []driver.Value) (driver.Result, error) {
	return stmt.ExecContext(context.Background(), positional(values))
}

func (stmt stmt) Query(values []driver.Value) (driver.Rows, error) {
	return stmt.QueryContext(context.Background(), positional(values))
}

// NumInput returns -1, which leaves the check of the argument count to the host.
func (stmt) NumInput() int { return -1 }

func (stmt) Close() error { return nil }

func positional(values []driver.Value) []driver.NamedValue {
	args := make([]driver.NamedValue, len(values))
	for i, value := range values {
		args[i] = driver.NamedValue{Ordinal: i + 1, Value: value}
	}
	return args
}

func (result result) LastInsertId() (int64, error) { return result.lastInsertRowID, nil }

func (result result) RowsAffected() (int64, error) { return result.changes, nil }
