//! Cursors, which read a result in batches.

use std::sync::Arc;

use shardloom_harness::compile_cache;
use shardloom_host::sql::{Batch, CursorOperation, SqlCall, SqlError, SqlSession, SqlValue, Statement};
use shardloom_host::{Clock, Limits};
use shardloom_objects::object::ObjectState;
use shardloom_objects::transaction::Transaction;

use super::runner::series;
use crate::fixture::{Fixture, far_deadline, relaxed_limits};
use crate::state::TestState;

/// The rows of the table `t`. Together they exceed [`REPLY_BYTES`].
const ROWS: i64 = 1000;
const REPLY_BYTES: u64 = 8 << 10;
const SELECT: &str = "SELECT i FROM t ORDER BY i";
/// As in `sqlite/execute.c`.
const OPEN_CURSORS_MAX: usize = 64;

struct Object {
    _fixture: Fixture,
    session: SqlSession,
    transaction: Transaction,
}

fn call() -> SqlCall<'static> {
    SqlCall { key: "a", is_read_only: false, deadline: far_deadline() }
}

fn integers(batch: &Batch) -> Vec<i64> {
    let integer = |row: &Vec<SqlValue>| match row[..] {
        [SqlValue::Integer(integer)] => integer,
        _ => panic!("{row:?} is not one integer"),
    };
    batch.rows.iter().map(integer).collect()
}

impl Object {
    async fn new() -> Object {
        let fixture = Fixture::new();
        let (directory, load) = (fixture.directory.path().join("components"), fixture.host.sql_engine());
        let engine = compile_cache::with_sqlite(&directory, &[], Box::pin(load)).await.unwrap();
        let limits = Limits { reply_bytes: REPLY_BYTES, ..relaxed_limits() };
        let session = SqlSession::new(&engine, &limits, Clock::default());
        let transaction =
            Transaction::unlimited(Arc::new(ObjectState::new(TestState::default().view(), "a")));
        let mut object = Object { _fixture: fixture, session, transaction };
        let fill = format!("INSERT INTO t SELECT i FROM {}", series(ROWS as usize));
        object.open("CREATE TABLE t (i INTEGER PRIMARY KEY)").await.unwrap();
        object.open(&fill).await.unwrap();
        object
    }

    async fn run(&mut self, operation: CursorOperation) -> Result<Batch, SqlError> {
        Box::pin(self.session.use_cursor(&mut self.transaction, call(), operation)).await.unwrap()
    }

    /// Opens a cursor with a batch of two rows.
    async fn open(&mut self, sql: &str) -> Result<Batch, SqlError> {
        self.run(CursorOperation::Open { statement: Statement::new(sql), rows: 2 }).await
    }

    async fn close(&mut self, batch: &Batch) {
        self.run(CursorOperation::Close { cursor: batch.cursor.unwrap() }).await.unwrap();
    }

    /// Returns the rows of a batch and of all later ones.
    async fn finish(&mut self, mut batch: Batch) -> Result<Vec<i64>, SqlError> {
        let mut rows = integers(&batch);
        while let Some(cursor) = batch.cursor {
            batch = self.run(CursorOperation::Read { cursor, rows: u32::MAX }).await?;
            rows.extend(integers(&batch));
        }
        Ok(rows)
    }

    async fn assert_complete(&mut self, batch: Batch) {
        assert_eq!(self.finish(batch).await.unwrap(), Vec::from_iter(1..=ROWS));
    }
}

#[tokio::test]
async fn reads_only_the_requested_rows() {
    let mut object = Object::new().await;
    let endless = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT i FROM n";
    assert_eq!(integers(&object.open(endless).await.unwrap()), [1, 2]);
    assert_eq!(object.open("SELECT 1").await.unwrap().cursor, None);

    // The first two share a text, but must not share a prepared statement.
    for batch in [
        object.open(SELECT).await.unwrap(),
        object.open(SELECT).await.unwrap(),
        object.open(&format!("{SELECT} LIMIT 5; {SELECT}")).await.unwrap(),
    ] {
        object.assert_complete(batch).await;
    }
}

#[tokio::test]
async fn writes_run_to_their_end() {
    let mut object = Object::new().await;
    let batch = object.open("DELETE FROM t WHERE i <= 5 RETURNING i").await.unwrap();
    assert_eq!((batch.rows.len(), batch.changes, batch.cursor), (5, 5, None));

    let reader = object.open(SELECT).await.unwrap();
    assert_eq!(object.open("DELETE FROM t RETURNING i").await.unwrap_err().name, "SQLITE_TOOBIG");
    assert_eq!(object.finish(reader).await.unwrap_err().name, "SQLITE_ABORT");
    assert_eq!(integers(&object.open("SELECT count(*) FROM t").await.unwrap()), [ROWS - 5]);
}

#[tokio::test]
async fn cursor_survives_transactions_and_failed_statements() {
    let mut object = Object::new().await;
    let before = object.open(SELECT).await.unwrap();
    object.open("BEGIN").await.unwrap();
    let inside = object.open(SELECT).await.unwrap();
    object.open("DELETE FROM t WHERE i > 1; ROLLBACK; DELETE FROM t WHERE i = 1").await.unwrap();
    object.open("INSERT INTO t VALUES (-1), (2)").await.unwrap_err();
    let eager = object.session.execute(&mut object.transaction, call(), &Statement::new(SELECT)).await;
    assert_eq!(eager.unwrap().unwrap_err().name, "SQLITE_TOOBIG");
    object.assert_complete(before).await;
    object.assert_complete(inside).await;
}

#[tokio::test]
async fn open_cursor_blocks_drop_table() {
    let mut object = Object::new().await;
    let batch = object.open(SELECT).await.unwrap();
    assert_eq!(object.open("DROP TABLE t").await.unwrap_err().name, "SQLITE_LOCKED");
    object.close(&batch).await;
    object.open("DROP TABLE t").await.unwrap();
    assert!(object.finish(batch).await.unwrap_err().message.contains("has been closed"));
}

#[tokio::test]
async fn cursors_end_with_their_call() {
    let mut object = Object::new().await;
    // With a temporary table, the next call reopens the connection.
    for setup in ["SELECT 1", "CREATE TEMP TABLE scratch (i)"] {
        object.open(&format!("{setup}; CREATE TABLE other (i)")).await.unwrap();
        let batch = object.open(SELECT).await.unwrap();
        object.session.end_call().unwrap();
        object.open("DROP TABLE other").await.unwrap();
        assert!(object.finish(batch).await.unwrap_err().message.contains("the call that opened it ended"));
    }
}

#[tokio::test]
async fn statements_beyond_the_cursor_limit_return_all_rows() {
    let mut object = Object::new().await;
    let mut batches = Vec::new();
    for _ in 0..OPEN_CURSORS_MAX {
        batches.push(object.open(SELECT).await.unwrap());
    }
    let whole = object.open(&format!("{SELECT} LIMIT 10")).await.unwrap();
    assert_eq!((whole.rows.len(), whole.cursor), (10, None));
    assert!(object.open(SELECT).await.unwrap_err().message.contains("too many cursors are open"));

    object.close(&batches.swap_remove(3)).await;
    batches.push(object.open(SELECT).await.unwrap());
    for batch in batches {
        object.assert_complete(batch).await;
    }
}
