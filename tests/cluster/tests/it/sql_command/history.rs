//! `shardloom sql --mark-applied` and `--migrate`.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use shardloom_harness::clients::run_clients_during;
use shardloom_harness::cluster::Cluster;

use super::{expect_error, expect_output};

const SCHEMA: &str = "CREATE TABLE projects(id INTEGER PRIMARY KEY, name, padding); \
    CREATE TABLE issues(project REFERENCES projects(id) ON DELETE CASCADE)";
/// Adds 10 MB. A call can rebuild a table of 8 MiB at most.
const FILL: &str = "WITH RECURSIVE numbers(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < 100) \
    INSERT INTO projects(name, padding) SELECT 'a', randomblob(100000) FROM numbers";
const REBUILD: &str = "-- +goose Up
    PRAGMA foreign_keys = ON;
    CREATE TABLE new_projects(id INTEGER PRIMARY KEY, name NOT NULL, padding, state DEFAULT 'open');
    INSERT INTO new_projects(id, name, padding) SELECT * FROM projects;
    DROP TABLE projects;
    ALTER TABLE new_projects RENAME TO projects;
    -- +goose Down
    DROP TABLE projects;";

pub(super) fn migrates_large_object(cluster: &Cluster) -> Result<()> {
    let configs = [format!("--config=migration.1={SCHEMA}"), format!("--config=migration.2={REBUILD}")];
    cluster.deploy(
        "sql",
        "tracker",
        &["--state-scope", "object", "--read-only=query", &configs[0], &configs[1]],
    )?;
    let sql = |args: &[&str]| cluster.cli(&[&["sql", "tracker", "acme"], args].concat());
    let call = |steps: Value| cluster.cli(&["call", "tracker", "acme", "--body", &steps.to_string()]);
    let save = |name: &str, script: &str| {
        let path = cluster.directory().join(name);
        fs::write(&path, script).map(|()| path.display().to_string())
    };
    let (first, second) = (save("1.sql", SCHEMA)?, save("2.sql", &REBUILD.replace('\n', "\r\n"))?);
    expect_error(sql(&["--mark-applied", "1"]), "has no data")?;
    expect_error(sql(&["--migrate", &first]), "has no SQL database")?;

    sql(&[
        "--write",
        &format!("{SCHEMA}; INSERT INTO projects(id) VALUES (1); INSERT INTO issues VALUES (1)"),
    ])?;
    call(json!([{ "set": "plan", "value": "gold" }]))?;
    expect_error(call(json!(["SELECT 1"])), "--mark-applied")?;
    sql(&["--mark-applied", "1"])?;
    expect_output(sql(&["--mark-applied", "1"]), "\"acme\" has already applied the first 1 migration(s)\n")?;
    for _ in 0..2 {
        sql(&["--write", FILL, "--timeout", "2m"])?;
    }

    expect_error(sql(&["--migrate", &first, &save("2.down.sql", "")?]), "reverts a migration")?;
    expect_error(sql(&["--migrate", &first, &second]), "NOT NULL constraint failed")?;
    sql(&["--write", "UPDATE projects SET name = 'a' WHERE id = 1"])?;
    ensure!(call(json!(["SELECT 1"])).is_err(), "the migration must not fit in a call");
    let done = "\"acme\" in tracker has applied all 2 migration(s)\n";
    expect_output(sql(&["--migrate", &first, &second]), &format!("applied {second}\n{done}"))?;
    expect_output(sql(&["--migrate", &first, &second]), done)?;
    expect_error(sql(&["--migrate", &second]), "Pass all")?;
    expect_error(sql(&["--migrate", &first, &second, &second]), "listed twice")?;
    expect_error(sql(&["--migrate", &save("10.sql", "")?, &second]), "oldest first")?;
    expect_error(sql(&["--migrate", &first, &save("2_edited.sql", "SELECT 1")?]), "in its place")?;
    let drop_history = save("3.sql", "DROP TABLE _shardloom_migrations")?;
    expect_error(sql(&["--migrate", &first, &second, &drop_history]), "changes the table")?;

    let output = call(
        json!(["SELECT count(*), min(state), (SELECT count(*) FROM issues) FROM projects", { "get": "plan" }]),
    )?;
    ensure!(output.contains(r#"[[201,"open",1]]"#) && output.contains("gold"), "{output}");
    queries_succeed_during_erasure(cluster)
}

fn queries_succeed_during_erasure(cluster: &Cluster) -> Result<()> {
    let query = |node, stop: &AtomicBool| {
        while !stop.load(Ordering::Relaxed) {
            let body = br#"["SELECT count(*) FROM issues"]"#;
            cluster.call(node, "tracker", "acme", "query", body)?.ensure_ok()?;
        }
        Ok(())
    };
    run_clients_during([0], query, || cluster.cli(&["erase", "tracker", "acme", "--yes"])).map(drop)
}
