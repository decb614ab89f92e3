//! A statement that exceeds a limit fails with an error that names the limit, and changes nothing.

use serde_json::{Value, json};
use shardloom_host::{CallError, InvocationKind, Limits, TimeoutKind};

use super::runner::{SqlRunner, attempt, series};
use crate::fixture::relaxed_limits;

const SCHEMA: &str = "CREATE TABLE t(name TEXT, data BLOB); CREATE INDEX by_name ON t(name)";
const NAMES: &str = "SELECT name FROM t ORDER BY rowid";

fn insert(name: &str) -> String {
    format!("INSERT INTO t VALUES ('{name}', NULL)")
}

/// Returns a statement that fills about `count` pages.
fn insert_pages(count: usize) -> String {
    format!("INSERT INTO t SELECT 'large', randomblob(4000) FROM {}", series(count))
}

fn assert_names_limit(result: &Value, limit: &str) {
    assert!(result["message"].as_str().is_some_and(|message| message.contains(limit)), "{result}");
    let codes = ["SQLITE_FULL", "SQLITE_TOOBIG", "SQLITE_NOMEM"];
    assert!(codes.iter().any(|code| result["error"] == *code), "{result}");
}

/// Checks that `statement` exceeds `limit` without any effect: alone, between other statements, and in an SQL
/// transaction.
async fn assert_exceeds(limits: Limits, statement: &str, limit: &str) {
    let mut runner = SqlRunner::new(&[SCHEMA]).await;
    runner.set_limits(limits);
    runner.call("ada", json!([insert("first")])).await;

    let before = runner.state.rows();
    assert_names_limit(&runner.call("ada", json!([attempt(statement)])).await[0], limit);
    assert!(runner.state.rows() == before, "the statement changed the state");

    let results = runner.call("ada", json!([insert("before"), attempt(statement), insert("after")])).await;
    assert_names_limit(&results[1], limit);

    // Either the statement or the commit fails, and SQLite may have rolled back already.
    let script = format!("BEGIN; {}; {statement}; COMMIT", insert("lost"));
    let results = runner.call("ada", json!([attempt(&script), attempt("ROLLBACK"), insert("last")])).await;
    assert_names_limit(&results[0], limit);

    runner.assert_stored("ada", NAMES, json!([["first"], ["before"], ["after"], ["last"]])).await;
}

#[tokio::test]
async fn batch_bytes() {
    assert_exceeds(Limits { batch_bytes: 100_000, ..relaxed_limits() }, &insert_pages(30), "batch_bytes")
        .await;
}

#[tokio::test]
async fn buffered_pages() {
    assert_exceeds(relaxed_limits(), &insert_pages(9_000), "split the work").await;
}

#[tokio::test]
async fn state_bytes() {
    assert_exceeds(Limits { state_bytes: 100_000, ..relaxed_limits() }, &insert_pages(30), "state_bytes")
        .await;
}

#[tokio::test]
async fn value_bytes() {
    let limits = Limits { value_bytes: 10_000, ..relaxed_limits() };
    let (blob, row) = ("'large', randomblob(10001)", "hex(randomblob(3000)), randomblob(6000)");
    for values in [blob, row] {
        assert_exceeds(limits.clone(), &format!("INSERT INTO t VALUES ({values})"), "value_bytes").await;
    }
}

#[tokio::test]
async fn reply_bytes() {
    let limits = Limits { reply_bytes: 50_000, ..relaxed_limits() };
    // SQLite has made all changes by the time it returns the first row.
    let returning = format!("{} RETURNING data", insert_pages(20));
    let endless = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT NULL FROM n";
    for statement in [returning.as_str(), endless] {
        assert_exceeds(limits.clone(), statement, "reply_bytes").await;
    }
}

#[tokio::test]
async fn memory_bytes() {
    let sort =
        format!("SELECT randomblob(100000) AS data FROM {} ORDER BY 1 LIMIT 1000 OFFSET 299", series(300));
    let statement = format!("INSERT INTO t SELECT 'large', length(data) FROM ({sort})");
    assert_exceeds(Limits { memory_bytes: 8 << 20, ..relaxed_limits() }, &statement, "memory_bytes").await;
}

#[tokio::test]
async fn deadline_ms() {
    let mut runner = SqlRunner::new(&[SCHEMA]).await;
    runner.call("ada", json!([insert("first")])).await;
    runner.set_limits(Limits { deadline_ms: 50, ..relaxed_limits() });
    let endless = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT count(*) FROM n";
    let steps = json!([insert("lost"), attempt(endless)]).to_string();
    let result = runner.invoke("ada", InvocationKind::Call, &steps).await;
    assert!(matches!(result, Err(CallError::Timeout(TimeoutKind::RunTime(50)))), "{result:?}");
    runner.set_limits(relaxed_limits());
    runner.assert_stored("ada", NAMES, json!([["first"]])).await;
}

/// Each input would need minutes if its parser searched the rest of it at every step.
#[tokio::test]
async fn long_inputs_stay_within_the_deadline() {
    let mut runner = SqlRunner::new(&[]).await;
    runner.set_limits(Limits { deadline_ms: 20_000, ..relaxed_limits() });
    let script = "/* a */ -- b\n ;".repeat(200_000) + "SELECT 1";
    let text = "replace(hex(zeroblob(500000)), '00', '1,  ')";
    let json = format!("SELECT json_array_length('[' || {text} || '1]')");
    let like = format!("SELECT {text} LIKE '%,x%'");
    for (statement, expected) in [(script, 1), (json, 500_001), (like, 0)] {
        assert_eq!(runner.rows("ada", &statement).await, json!([[expected]]));
    }
}

#[tokio::test]
async fn pages_do_not_count_as_changes() {
    let mut runner = SqlRunner::new(&[SCHEMA]).await;
    runner.set_limits(Limits { changes: 1, ..relaxed_limits() });
    runner.call("ada", json!([insert_pages(20), { "set": "a", "value": "" }, insert_pages(20)])).await;
    runner.assert_stored("ada", "SELECT count(*) FROM t", json!([[40]])).await;
}

/// The guest ignores the errors and replies. The limit is reached at each page of a statement in turn.
#[tokio::test]
async fn limit_within_a_commit_leaves_no_partial_tree() {
    let mut runner = SqlRunner::new(&[SCHEMA]).await;
    runner.set_limits(Limits { batch_bytes: 200_000, ..relaxed_limits() });
    for padding in (0..12).map(|pages| pages * 4_096) {
        let key = format!("padded-{padding}");
        let mut steps = vec![json!({ "set": "padding", "value": "x".repeat(padding) })];
        steps.extend(vec![attempt(&insert_pages(10)); 6]);
        let results = runner.call(&key, steps.into()).await;
        assert_names_limit(&results[6], "batch_bytes");
        let inserted: u64 = results.iter().filter_map(|result| result["changes"].as_u64()).sum();
        assert!(inserted > 0);
        runner.assert_stored(&key, "SELECT count(*) FROM t", json!([[inserted]])).await;
    }
}

#[tokio::test]
async fn deleting_rows_frees_a_full_quota() {
    let mut runner = SqlRunner::new(&[SCHEMA]).await;
    runner.call("ada", json!([insert_pages(100)])).await;
    runner.set_limits(Limits { state_bytes: 200_000, ..relaxed_limits() });
    assert_names_limit(&runner.call("ada", json!([attempt(&insert_pages(10))])).await[0], "state_bytes");
    runner.call("ada", json!(["DELETE FROM t WHERE rowid > 80"])).await;
    runner.call("ada", json!(["DELETE FROM t", insert_pages(10)])).await;
    runner.assert_stored("ada", "SELECT count(*) FROM t", json!([[10]])).await;
}

#[tokio::test]
async fn limit_does_not_undo_an_earlier_commit() {
    let mut runner = SqlRunner::new(&[SCHEMA]).await;
    runner.set_limits(Limits { batch_bytes: 100_000, ..relaxed_limits() });
    let commit_and_begin = format!("{}; BEGIN", insert("committed"));
    let exceed = attempt(&format!("{}; COMMIT", insert_pages(30)));
    assert_names_limit(&runner.call("ada", json!([commit_and_begin, exceed])).await[1], "batch_bytes");
    runner.assert_stored("ada", NAMES, json!([["committed"]])).await;
}

#[tokio::test]
async fn table_larger_than_the_memory_is_dropped_or_rolled_back() {
    for removal in ["DROP TABLE t", "DELETE FROM t", "DELETE FROM t WHERE name = 'large'"] {
        let mut runner = SqlRunner::new(&[SCHEMA]).await;
        runner.call("ada", json!([insert_pages(3_000)])).await;
        runner.set_limits(Limits { memory_bytes: 8 << 20, batch_bytes: 1 << 20, ..relaxed_limits() });
        let before = runner.state.rows();
        runner.call("ada", json!(["BEGIN", insert("lost"), removal, "ROLLBACK"])).await;
        assert!(runner.state.rows() == before, "{removal} was not rolled back");
        runner
            .call("ada", json!(["BEGIN", insert("large"), "SAVEPOINT a", removal, "ROLLBACK TO a", "COMMIT"]))
            .await;
        runner.assert_stored("ada", "SELECT count(*) FROM t", json!([[3_001]])).await;
        runner.call("ada", json!([removal])).await;
        assert!(runner.state.rows().len() < 10, "{removal} left its pages");
        runner.assert_stored("ada", "SELECT 1", json!([[1]])).await;
    }
}

#[tokio::test]
async fn migration_does_not_block_a_full_quota() {
    for limits in
        [Limits { state_bytes: 1, ..relaxed_limits() }, Limits { object_bytes: Some(1), ..relaxed_limits() }]
    {
        let mut runner = SqlRunner::new(&[SCHEMA]).await;
        runner.call("ada", json!([insert_pages(20)])).await;
        runner.deploy(&[
            SCHEMA,
            "CREATE VIRTUAL TABLE search USING fts5(name); INSERT INTO search SELECT name FROM t",
        ]);
        runner.set_limits(limits);
        assert_names_limit(&runner.call("ada", json!([NAMES, attempt(&insert_pages(2))])).await[1], "_bytes");
        runner
            .call("ada", json!(["DELETE FROM search WHERE rowid = 1", "DELETE FROM t WHERE rowid = 1"]))
            .await;
        assert_names_limit(&runner.call("new", json!([attempt(NAMES)])).await[0], "_bytes");
    }
}

#[tokio::test]
async fn temporary_tables_outlast_a_limit() {
    let mut runner = SqlRunner::new(&[SCHEMA]).await;
    runner.set_limits(Limits { batch_bytes: 100_000, ..relaxed_limits() });
    let scripts =
        [30, 9_000].map(insert_pages).map(|sql| [format!("BEGIN; CREATE TABLE lost(a); {sql}; COMMIT"), sql]);
    for (number, script) in scripts.concat().iter().enumerate() {
        let key = number.to_string();
        let steps = json!([
            "CREATE TEMP TABLE names AS SELECT 'temporary' AS name",
            insert("before"),
            attempt(script),
            "CREATE TABLE lost(b); INSERT INTO t SELECT name, randomblob(9000) FROM names",
        ]);
        assert_names_limit(&runner.call(&key, steps).await[2], "batch_bytes");
        runner.assert_stored(&key, NAMES, json!([["before"], ["temporary"]])).await;
    }
}
