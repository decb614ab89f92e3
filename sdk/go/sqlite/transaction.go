package sqlite

import (
	"cmp"
	"context"
	"database/sql"

	"shardloom/internal/host"
)

type transaction struct {
	conn       *conn
	ctx        context.Context
	isReadOnly bool
	// The reason why the transaction has ended, or nil while it is open.
	err error
}

// begin starts a transaction in the current call. The caller holds the mutex.
func begin(ctx context.Context, conn *conn, isReadOnly bool) (*transaction, error) {
	if _, err := execute(conn.schema, nil, &host.Statement{Text: "BEGIN"}); err != nil {
		return nil, err
	}
	tx := &transaction{conn: conn, ctx: ctx, isReadOnly: isReadOnly}
	current.tx = tx
	if isReadOnly {
		if err := tx.run("PRAGMA query_only = ON"); err != nil {
			return nil, cmp.Or(err, tx.abort(err))
		}
	}
	return tx, nil
}

func (tx *transaction) Commit() error {
	mutex.Lock()
	defer mutex.Unlock()
	tx.conn.tx = nil
	if tx.err != nil {
		return tx.err
	}
	if err := tx.run("COMMIT"); err != nil {
		// SQLite keeps the transaction open, but database/sql allows no Rollback after a Commit.
		return cmp.Or(err, tx.abort(err))
	}
	return tx.release(sql.ErrTxDone)
}

func (tx *transaction) Rollback() error {
	mutex.Lock()
	defer mutex.Unlock()
	tx.conn.tx = nil
	if tx.err != nil {
		return nil
	}
	return tx.abort(sql.ErrTxDone)
}

// abort rolls the transaction back, unless an error has already done so.
func (tx *transaction) abort(reason error) (err error) {
	if host.InTransaction() {
		err = tx.run("ROLLBACK")
	}
	return cmp.Or(err, tx.release(reason))
}

// release makes the host's connection available again. Later statements of the transaction return reason.
func (tx *transaction) release(reason error) error {
	tx.err, current.tx = reason, nil
	if tx.isReadOnly {
		return tx.run("PRAGMA query_only = OFF")
	}
	return nil
}

func (tx *transaction) run(statement string) error {
	_, err := host.ExecuteSQL(tx.conn.schema, &host.Statement{Text: statement})
	return err
}
