package sqlite

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"testing"

	"shardloom"
	"shardloom/shard"
	"shardloom/world"
)

func TestCommitAndRollback(t *testing.T) {
	inCall(func() {
		tx := must(db.Begin())
		must(tx.Exec(insertItem, "undone"))
		expectError(t, errorOf(db.Exec(insertItem, "outside")), "SQLITE_BUSY")
		expectError(t, errorOf(db.Begin()), "SQLITE_BUSY")
		check(tx.Rollback())
		tx = must(db.Begin())
		must(tx.Exec(insertItem, "kept"))
		expectError(t, errorOf(tx.Exec(insertItem, "kept")), "SQLITE_CONSTRAINT_UNIQUE")
		check(tx.Commit())
	})
	expectNames(t, "ada", "kept")
}

func TestFailedCommitRollsBack(t *testing.T) {
	inCall(func() {
		tx := must(db.Begin())
		must(tx.Exec("INSERT INTO items(name, list) VALUES ('orphan', 1)"))
		expectError(t, tx.Commit(), "SQLITE_CONSTRAINT_FOREIGNKEY")
	})
	expectNames(t, "ada", "")
}

func TestAbortedTransactionRunsNoMoreStatements(t *testing.T) {
	inCall(func() {
		tx := must(db.Begin())
		expectError(t, errorOf(tx.Exec("INSERT OR ROLLBACK INTO items(name) VALUES ('a'), ('a')")), "UNIQUE")
		expectError(t, errorOf(tx.Exec(insertItem, "lost")), "rolled back by an earlier error")
		expectError(t, tx.Commit(), "rolled back by an earlier error")
	})
	expectNames(t, "ada", "")
}

func TestReadOnlyTransaction(t *testing.T) {
	inCall(func() {
		tx := must(db.BeginTx(context.Background(), &sql.TxOptions{ReadOnly: true, Isolation: sql.LevelSerializable}))
		expectError(t, errorOf(tx.Exec(insertItem, "rejected")), "SQLITE_READONLY")
		check(tx.Commit())
		must(db.Exec(insertItem, "kept"))
	})
	expectNames(t, "ada", "kept")
}

// silentContext reports an error without closing Done, as if the goroutine of database/sql had not yet run.
type silentContext struct {
	context.Context
	err error
}

func (ctx *silentContext) Err() error { return ctx.err }

func TestCancelledTransactionRollsBackWithinItsCall(t *testing.T) {
	cancelledInsert := func() *sql.Tx {
		ctx := &silentContext{Context: context.Background()}
		tx := must(db.BeginTx(ctx, nil))
		must(tx.Exec(insertItem, "cancelled"))
		ctx.err = context.Canceled
		return tx
	}
	var late *sql.Tx
	inCall(func() {
		defer cancelledInsert().Rollback()
		must(db.Exec(insertItem, "kept"))
		late = cancelledInsert()
	})
	check(call("bob", func() error {
		tx := must(db.Begin())
		must(tx.Exec(insertItem, "own"))
		check(late.Rollback())
		return tx.Commit()
	}))
	expectNames(t, "ada", "kept")
	expectNames(t, "bob", "own")
}

func TestTransactionAndRowsEndWithTheirCall(t *testing.T) {
	var tx *sql.Tx
	var rows *sql.Rows
	world.Reset()
	expectError(t, call("ada", func() error {
		rows, tx = must(db.Query("SELECT 'private'")), must(db.Begin())
		return errors.New("as asked")
	}), "as asked")
	check(call("bob", func() error {
		if rows.Next() {
			t.Error("bob can read a row of ada")
		}
		expectError(t, rows.Err(), "after its call has ended")
		expectError(t, errorOf(tx.Exec(insertItem, "of ada")), "after its call has ended")
		expectError(t, tx.Commit(), "after its call has ended")
		return errorOf(db.Exec(insertItem, "own"))
	}))
	expectNames(t, "bob", "own")
}

func TestForgottenCommitFailsTheCall(t *testing.T) {
	defer func() {
		expectError(t, fmt.Errorf("%v", recover()), "transaction")
		expectNames(t, "ada", "")
	}()
	inCall(func() { must(must(db.Begin()).Exec(insertItem, "uncommitted")) })
}

func TestQueryWithinATransactionHasItsOwnCall(t *testing.T) {
	world.Reset()
	must(world.Call(func(request *shard.Request) (shard.Reply, error) {
		if request.Method == "read" {
			return shard.Reply{}, errorOf(db.Exec("SELECT * FROM items"))
		}
		tx := must(db.Begin())
		must(shardloom.Ask("bob", "read", nil))
		must(tx.Exec(insertItem, "kept"))
		return shard.Reply{}, tx.Commit()
	}, "ada", "", ""))
	expectNames(t, "ada", "kept")
}

func TestGoroutinesShareTheCall(t *testing.T) {
	inCall(func() {
		var group sync.WaitGroup
		for _, name := range []string{"a", "b", "c", "d"} {
			group.Add(1)
			go func() {
				defer group.Done()
				must(db.Exec(insertItem, name))
				check(shard.Set(name, nil))
			}()
		}
		group.Wait()
	})
	expectNames(t, "ada", "a,b,c,d")
}
