//! An instance keeps its connection between calls. No call may see another object's data through it, or data
//! that was not committed.

use serde_json::{Value, json};
use shardloom_host::{InvocationKind, Write};
use shardloom_objects::sql_pages::parse_page_key;

use super::runner::{SqlRunner, attempt, series};
use crate::state::TestState;

const SCHEMA: &str = "CREATE TABLE notes(text)";
const SELECT: &str = "SELECT text FROM notes";

fn insert(text: &str) -> Value {
    json!({ "sql": "INSERT INTO notes VALUES (?)", "values": [text] })
}

/// Returns a statement that inserts `count` rows, the last of which has `60 * count` bytes.
fn insert_secrets(count: usize) -> String {
    format!("INSERT INTO notes SELECT replace(hex(zeroblob(i * 10)), '00', 'secret') FROM {}", series(count))
}

/// Returns the concatenated values of all rows.
fn stored(runner: &SqlRunner) -> Vec<u8> {
    runner.state.rows().iter().map(|(_, row)| &row[..]).collect::<Vec<_>>().concat()
}

fn has_secret(runner: &SqlRunner) -> bool {
    stored(runner).windows(6).any(|bytes| bytes == b"secret")
}

/// Both databases have the same size and change counter, so SQLite alone would trust its cache.
#[tokio::test]
async fn objects_with_equal_histories_see_their_own_rows() {
    let mut runner = SqlRunner::new(&[SCHEMA]).await;
    for key in ["ada", "bob"] {
        runner.call(key, json!([insert(key)])).await;
    }
    for key in ["ada", "bob", "ada"] {
        assert_eq!(runner.rows(key, SELECT).await, json!([[key]]));
    }
    assert_eq!(runner.rows("new", SELECT).await, json!([]));
}

#[tokio::test]
async fn prepared_statements_follow_each_objects_schema() {
    let mut runner = SqlRunner::new(&[]).await;
    runner.call("ada", json!(["CREATE TABLE t(a); INSERT INTO t VALUES (1)"])).await;
    runner.call("bob", json!(["CREATE TABLE t(b, c); INSERT INTO t VALUES (2, 3)"])).await;
    for (key, columns) in [("ada", json!(["a"])), ("bob", json!(["b", "c"])), ("ada", json!(["a"]))] {
        assert_eq!(runner.query(key, json!(["SELECT * FROM t"])).await[0]["columns"], columns);
    }
}

#[tokio::test]
async fn uncommitted_rows_are_never_seen() {
    let mut runner = SqlRunner::new(&[SCHEMA]).await;
    runner.call("ada", json!([insert("kept")])).await;
    // The second script exceeds the page cache, so SQLite spills pages before its commit.
    let large = format!("INSERT INTO notes SELECT randomblob(4000) FROM {}", series(1_500));
    for write in [insert("lost"), json!(large)] {
        let endings = [
            (json!([write, { "do": "reject" }]), "rejected"),
            (json!([write, { "do": "trap" }]), "trapped"),
            (json!(["BEGIN", write, { "do": "reject" }]), "rejected"),
            (json!(["BEGIN", write]), "SQL transaction"),
        ];
        for (steps, expected) in endings {
            for next_key in ["ada", "bob"] {
                let error = runner.call_err("ada", steps.clone()).await;
                assert!(error.contains(expected), "{error}");
                let before = runner.state.rows();
                let results = runner.query(next_key, json!([{ "do": "in-transaction" }, SELECT])).await;
                let rows = if next_key == "ada" { json!([["kept"]]) } else { json!([]) };
                assert_eq!((&results[0], &results[1]["rows"]), (&json!(false), &rows), "after {steps}");
                assert_eq!(runner.state.rows(), before);
            }
        }
    }
}

#[tokio::test]
async fn abandoned_transaction_does_not_write_to_the_next_object() {
    let mut runner = SqlRunner::new(&[SCHEMA]).await;
    let fill =
        |text: &str| format!("INSERT INTO notes SELECT printf('%.4000c', '{text}') FROM {}", series(1_500));
    runner.call("ada", json!([fill("a")])).await;
    runner.call("bob", json!([fill("b")])).await;
    runner.call_err("ada", json!(["BEGIN", "UPDATE notes SET text = upper(text)", { "do": "reject" }])).await;
    runner.call("bob", json!([insert("b")])).await;
    let summary = "SELECT substr(text, 1, 1), count(*) FROM notes GROUP BY 1";
    runner.assert_stored("bob", summary, json!([["b", 1_501]])).await;
    runner.assert_stored("ada", summary, json!([["a", 1_500]])).await;
}

/// The log can lose a call's writes after the guest has replied, and a restore can replace them.
#[tokio::test]
async fn cache_follows_replaced_state() {
    let mut runner = SqlRunner::new(&[SCHEMA]).await;
    let mut histories = Vec::new();
    for text in ["first", "other"] {
        runner.state = TestState::default();
        runner.call("ada", json!([insert(text)])).await;
        histories.push((runner.state.clone(), json!([[text]])));
    }
    histories.push((TestState::default(), json!([])));
    for (state, rows) in histories {
        runner.state = state;
        assert_eq!(runner.rows("ada", SELECT).await, rows);
    }
}

/// Only a connection that has kept its page cache can answer without the stored pages.
#[tokio::test]
async fn next_call_reuses_the_page_cache() {
    let mut runner = SqlRunner::new(&[SCHEMA]).await;
    runner.call("ada", json!([insert("cached")])).await;
    let is_page = |key: &[u8]| key.last_chunk::<8>().and_then(|number| parse_page_key(number)).is_some();
    let pages = runner.state.rows().into_iter().filter(|(key, _)| is_page(key));
    runner.state.apply(&Vec::from_iter(pages.map(|(key, _)| Write { key, value: None })));
    assert_eq!(runner.rows("ada", SELECT).await, json!([["cached"]]));
    runner.restart();
    let result = runner.invoke("ada", InvocationKind::ClientQuery, &json!([SELECT]).to_string()).await;
    assert!(result.is_err(), "a new connection must miss the pages");
}

#[tokio::test]
async fn discard_drops_statements_and_open_transactions() {
    let mut runner = SqlRunner::new(&[SCHEMA]).await;
    let discard = json!({ "do": "discard" });
    let steps = json!([insert("lost"), "BEGIN", insert("lost too"), discard, insert("kept")]);
    runner.call("ada", steps).await;
    runner.assert_stored("ada", SELECT, json!([["kept"]])).await;
}

/// Objects without a database have no stamp that could tell them apart.
#[tokio::test]
async fn connection_state_ends_with_the_call() {
    let mut runner = SqlRunner::new(&[]).await;
    runner.call("stored", json!([SCHEMA])).await;
    let cases = [
        ("CREATE TEMP TABLE secret(text)", "SELECT count(*) FROM sqlite_temp_schema", 0),
        ("CREATE TABLE temp.secret(text)", "SELECT count(*) FROM sqlite_temp_schema", 0),
        ("CREATE TEMP VIEW secret AS SELECT 1", "SELECT count(*) FROM sqlite_temp_schema", 0),
        ("CREATE VIRTUAL TABLE temp.secret USING fts5(text)", "SELECT count(*) FROM sqlite_temp_schema", 0),
        ("PRAGMA foreign_keys = OFF", "PRAGMA foreign_keys", 1),
        ("PRAGMA case_sensitive_like = ON", "SELECT 'a' LIKE 'A'", 1),
        ("PRAGMA recursive_triggers(1)", "PRAGMA recursive_triggers", 0),
    ];
    for (change, check, expected) in cases {
        for (first, second) in [("ada", "bob"), ("ada", "ada"), ("stored", "stored"), ("stored", "bob")] {
            runner.call(first, json!([change])).await;
            assert_eq!(runner.rows(second, check).await, json!([[expected]]), "{change}: {first}, {second}");
        }
    }
    for name in [":memory:", ""] {
        let attach = format!("ATTACH '{name}' AS extra; CREATE TABLE extra.secret(text)");
        runner.call("stored", json!([attempt(&attach)])).await;
        let results = runner.call("stored", json!([attempt("SELECT * FROM extra.secret")])).await;
        assert_eq!(results[0]["error"], "SQLITE_ERROR");
    }
}

#[tokio::test]
async fn counters_do_not_reveal_another_objects_writes() {
    let mut runner = SqlRunner::new(&[]).await;
    runner.call("ada", json!([SCHEMA, insert("one"), insert("two")])).await;
    let counters = "SELECT last_insert_rowid(), changes(), total_changes()";
    assert_eq!(runner.rows("bob", counters).await, json!([[0, 0, 0]]));
}

#[tokio::test]
async fn deleted_rows_leave_no_trace_in_the_state() {
    let mut runner = SqlRunner::new(&["CREATE TABLE notes(text); CREATE INDEX by_text ON notes(text)"]).await;
    runner.call("ada", json!([insert("kept")])).await;
    let initial_bytes = stored(&runner).len();
    // The pragma must not be able to turn this off.
    for pragma in ["SELECT 1", "PRAGMA secure_delete = OFF"] {
        runner.call("ada", json!([insert_secrets(200)])).await;
        assert!(has_secret(&runner) && stored(&runner).len() > 1_000_000);
        runner.call("ada", json!([pragma, "DELETE FROM notes WHERE text != 'kept'"])).await;
        assert!(!has_secret(&runner), "after {pragma}");
        // Only the pages that list the free pages remain.
        assert!(stored(&runner).len() <= initial_bytes + 3 * 4096, "{} bytes remain", stored(&runner).len());
    }
    runner.assert_stored("ada", SELECT, json!([["kept"]])).await;
}

#[tokio::test]
async fn rolled_back_rows_leave_no_trace_in_free_pages() {
    let mut runner = SqlRunner::new(&[SCHEMA]).await;
    runner.call("ada", json!([insert_secrets(500)])).await;
    runner.call("ada", json!(["DELETE FROM notes"])).await;
    // The first script exceeds the page cache, so SQLite spills pages before the rollback.
    let scripts = [
        format!("BEGIN; {}; ROLLBACK", insert_secrets(500)),
        format!(
            "SAVEPOINT s; {}; ROLLBACK TO s; INSERT INTO notes VALUES ('kept'); RELEASE s",
            insert_secrets(50)
        ),
    ];
    for script in scripts {
        runner.call("ada", json!([script])).await;
        assert!(!has_secret(&runner), "after {script}");
    }
    runner.assert_stored("ada", SELECT, json!([["kept"]])).await;
}

#[tokio::test]
async fn idle_instance_frees_its_sqlite_and_reopens_it() {
    let mut runner = SqlRunner::new(&[SCHEMA]).await;
    runner.call("ada", json!([insert("first")])).await;
    let idle = runner.swap_instance(None).unwrap();
    let bytes_with_sqlite = idle.memory_bytes();
    for number in 0..20 {
        runner.call(&number.to_string(), json!([insert("other")])).await;
        runner.restart();
    }
    assert!(idle.memory_bytes() < bytes_with_sqlite);
    runner.swap_instance(Some(idle));
    runner.call("ada", json!([insert("second")])).await;
    runner.assert_stored("ada", SELECT, json!([["first"], ["second"]])).await;
}
