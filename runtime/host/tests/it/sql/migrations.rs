//! Migrations when versions change, and in queries.

use serde_json::json;
use shardloom_host::{CallError, InvocationKind, Limits};

use super::runner::{SqlRunner, attempt, series};
use crate::fixture::relaxed_limits;

const CREATE: &str = "CREATE TABLE issues(\n  title TEXT\n);";
const ADD_STATE: &str = "ALTER TABLE issues ADD state TEXT DEFAULT 'open'";
const INSERT: &str = "INSERT INTO issues(title) VALUES ('a')";
const SELECT: &str = "SELECT * FROM issues";

const PARENT_AND_CHILD: &str = "
    CREATE TABLE projects(id INTEGER PRIMARY KEY, name TEXT);
    CREATE TABLE issues(project INTEGER REFERENCES projects(id) ON DELETE CASCADE);
    INSERT INTO projects VALUES (1, 'a');
    INSERT INTO issues VALUES (1);";

/// A table rebuild in the form that drizzle-kit generates.
const REBUILD: &str = "PRAGMA foreign_keys=OFF;--> statement-breakpoint
CREATE TABLE `__new_projects` (`id` integer PRIMARY KEY NOT NULL, `name` text NOT NULL);
--> statement-breakpoint
INSERT INTO `__new_projects`(\"id\", \"name\") SELECT \"id\", \"name\" FROM `projects`;--> statement-breakpoint
DROP TABLE `projects`;--> statement-breakpoint
ALTER TABLE `__new_projects` RENAME TO `projects`;--> statement-breakpoint
PRAGMA foreign_keys=ON;";

#[tokio::test]
async fn edited_migration_is_rejected_by_name() {
    let mut runner = SqlRunner::new(&[CREATE, ADD_STATE]).await;
    runner.call("ada", json!([INSERT])).await;
    let before = runner.state.rows();
    runner.deploy(&[CREATE, "ALTER TABLE issues ADD votes DEFAULT 0", "CREATE TABLE labels(name)"]);
    // Catching the error must not let a later statement through.
    for result in runner.call("ada", json!([attempt(SELECT), attempt(INSERT)])).await {
        assert!(result["message"].as_str().is_some_and(|message| message.contains("step-2")), "{result}");
    }
    assert_eq!(runner.state.rows(), before);
    assert_eq!(runner.call("bob", json!([INSERT, SELECT])).await[1]["rows"], json!([["a", 0]]));
}

#[tokio::test]
async fn line_endings_and_padding_are_not_edits() {
    let mut runner = SqlRunner::new(&[CREATE]).await;
    runner.call("ada", json!([INSERT])).await;
    runner.deploy(&[&format!("\u{feff}{}\r\n\r\n", CREATE.replace('\n', "\r\n"))]);
    for key in ["ada", "bob"] {
        runner.call(key, json!([INSERT])).await;
    }
}

#[tokio::test]
async fn down_sections_do_not_run() {
    let mut runner = SqlRunner::new(&[]).await;
    let mut scripts = vec![
        format!("-- down payments\n{CREATE}"),
        format!("-- +goose Up\n-- Downgrade old plans\n{CREATE}"),
    ];
    scripts.push(format!("{CREATE}\n-- +goose Down\nDROP TABLE issues;"));
    for prefix in ["-- +goose ", "--+migrate ", "  -- migrate:", "-- "] {
        let (up, down) = (format!("{prefix}Up\r\n{CREATE}\n"), format!("{prefix}Down\nDROP TABLE issues;\n"));
        scripts.extend([format!("{up}{down}"), format!("{down}{up}")]);
    }
    for script in &scripts {
        runner.deploy(&[script]);
        runner.call(script, json!([INSERT])).await;
    }
}

#[tokio::test]
async fn error_names_the_line_of_its_statement() {
    let mut runner = SqlRunner::new(&[&format!("\n{CREATE}\n{INSERT};\nDROP TABLE missing;")]).await;
    let error = runner.call_err("ada", json!([SELECT])).await;
    assert!(error.contains("no such table: missing (line 6)"), "{error}");
}

#[tokio::test]
async fn old_code_runs_on_a_newer_schema() {
    let migrations = [CREATE, ADD_STATE];
    let mut runner = SqlRunner::new(&migrations).await;
    // Adding the column a second time would fail.
    for count in [2, 1, 0, 2] {
        runner.deploy(&migrations[..count]);
        runner.call("ada", json!([INSERT])).await;
    }
    runner.assert_stored("ada", "SELECT state, count(*) FROM issues", json!([["open", 4]])).await;
}

#[tokio::test]
async fn pending_migrations_apply_together_or_not_at_all() {
    let mut runner = SqlRunner::new(&[CREATE]).await;
    runner.call("ada", json!([INSERT, INSERT])).await;
    let before = runner.state.rows();
    let with_own_transaction = format!("BEGIN; {ADD_STATE}; COMMIT;");
    runner.deploy(&[CREATE, &with_own_transaction, "CREATE UNIQUE INDEX by_title ON issues(title)"]);
    let result = runner.call("ada", json!([attempt(SELECT)])).await.remove(0);
    assert!(result["message"].as_str().is_some_and(|message| message.contains("step-3")), "{result}");
    assert_eq!(runner.state.rows(), before);
    assert_eq!(runner.call("bob", json!([INSERT, SELECT])).await[1]["rows"], json!([["a", "open"]]));
}

#[tokio::test]
async fn rolled_back_migration_runs_again() {
    let mut runner = SqlRunner::new(&[CREATE]).await;
    runner.call_err("ada", json!([INSERT, { "do": "reject" }])).await;
    assert!(runner.state.is_empty());
    runner.call("ada", json!(["BEGIN", INSERT, "ROLLBACK", INSERT, { "do": "discard" }, INSERT])).await;
    runner.assert_stored("ada", SELECT, json!([["a"]])).await;
}

#[tokio::test]
async fn table_rebuild_does_not_cascade() {
    let mut runner = SqlRunner::new(&[PARENT_AND_CHILD]).await;
    runner.call("ada", json!([SELECT])).await;
    // The first rebuild ends by turning foreign keys on, which must not affect the second.
    let without_pragma = REBUILD.replace("PRAGMA foreign_keys=OFF;", "");
    runner.deploy(&[PARENT_AND_CHILD, REBUILD, &without_pragma]);
    for key in ["ada", "bob"] {
        let results = runner.call(key, json!([SELECT, attempt("INSERT INTO issues VALUES (2)")])).await;
        assert_eq!(results[0]["rows"], json!([[1]]));
        assert_eq!(results[1]["error"], "SQLITE_CONSTRAINT_FOREIGNKEY");
    }
    runner.call("ada", json!(["DELETE FROM projects"])).await;
    runner.assert_stored("ada", SELECT, json!([])).await;
}

#[tokio::test]
async fn migration_that_orphans_rows_fails() {
    let mut runner = SqlRunner::new(&[PARENT_AND_CHILD]).await;
    runner.call("ada", json!([SELECT])).await;
    for script in ["DELETE FROM projects", "ALTER TABLE issues ADD origin DEFAULT 2 REFERENCES projects(id)"]
    {
        runner.deploy(&[PARENT_AND_CHILD, script]);
        let error = runner.call_err("ada", json!([SELECT])).await;
        assert!(error.contains("SQLITE_CONSTRAINT_FOREIGNKEY") && error.contains("issues"), "{error}");
    }
}

/// An orphan from before the migration shows whether its table is checked.
#[tokio::test]
async fn checks_only_the_foreign_keys_that_a_migration_reaches() {
    let schema = format!(
        "{PARENT_AND_CHILD} CREATE TABLE labels(name); CREATE TABLE \"close list\"(id); \
         CREATE TRIGGER close AFTER INSERT ON \"close list\" BEGIN DELETE FROM projects WHERE id = new.id; END"
    );
    let mut runner = SqlRunner::new(&[&schema]).await;
    runner.call("ada", json!(["PRAGMA foreign_keys = OFF", "INSERT INTO issues VALUES (7)"])).await;
    for script in [
        "UPDATE Issues SET project = project",
        "UPDATE projects SET id = id",
        "INSERT INTO [close list] VALUES (2)",
    ] {
        runner.deploy(&[&schema, script]);
        let error = runner.call_err("ada", json!([SELECT])).await;
        assert!(error.contains("refers to a missing row"), "{script}: {error}");
    }
    runner.deploy(&[
        &schema,
        "INSERT INTO labels VALUES ('bug'); DROP TABLE labels; UPDATE projects SET name = 'b'",
    ]);
    runner.call("ada", json!([SELECT])).await;
}

#[tokio::test]
async fn query_migrates_in_memory() {
    let mut runner = SqlRunner::new(&[CREATE]).await;
    runner.call("old", json!([INSERT])).await;
    runner.deploy(&[CREATE, ADD_STATE]);
    let before = runner.state.rows();
    for (key, rows) in [("new", json!([])), ("old", json!([["a", "open"]]))] {
        for _ in 0..2 {
            let results = runner.query(key, json!([attempt(INSERT), SELECT])).await;
            assert_eq!((&results[0]["error"], &results[1]["rows"]), (&json!("SQLITE_READONLY"), &rows));
        }
    }
    assert_eq!(runner.state.rows(), before);
    // The call must store the migration, although the connection has already seen it.
    runner.call("old", json!([INSERT])).await;
    runner.deploy(&[]);
    runner.assert_stored("old", SELECT, json!([["a", "open"], ["a", "open"]])).await;
}

#[tokio::test]
async fn timeout_starts_a_backoff_until_an_input_changes() {
    let mut runner = SqlRunner::new(&[CREATE]).await;
    for key in ["ada", "bob"] {
        runner.call(key, json!([INSERT])).await;
    }
    let endless = format!("SELECT count(*) FROM issues, {}", series(1 << 40));
    for deadline_ms in [1000, 1001] {
        runner.deploy(&[CREATE, &endless]);
        runner.set_limits(Limits { deadline_ms, ..relaxed_limits() });
        for key in ["ada", "bob"] {
            let result = runner.invoke(key, InvocationKind::Call, &json!([SELECT]).to_string()).await;
            assert!(matches!(result, Err(CallError::Timeout(_))), "{key}, {deadline_ms}: {result:?}");
            let error = &runner.call(key, json!([attempt(SELECT)])).await[0];
            let message = error["message"].as_str().unwrap();
            assert_eq!(error["error"], "SQLITE_INTERRUPT");
            assert!(message.contains("step-2") && message.contains("--migrate"), "{message}");
        }
    }
    runner.deploy(&[CREATE]);
    runner.call("bob", json!(["DELETE FROM issues"])).await;
    runner.deploy(&[CREATE, &endless]);
    runner.call("bob", json!([SELECT])).await;
    runner.deploy(&[CREATE, ADD_STATE]);
    runner.call("ada", json!([SELECT])).await;
}

#[tokio::test]
async fn settings_of_a_migration_end_with_it() {
    let mut runner =
        SqlRunner::new(&["CREATE TABLE t(a CHECK (a > 0)); PRAGMA ignore_check_constraints = ON"]).await;
    assert!(runner.call_err("ada", json!(["INSERT INTO t VALUES (0)"])).await.contains("CHECK"));
}
