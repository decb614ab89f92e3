//! `shardloom sql --mark-applied` and `--lock`, in the manual's procedure for rebuilding a large table.

use anyhow::{Result, ensure};
use serde_json::json;
use shardloom_harness::cluster::Cluster;

use super::{expect_error, expect_output};

const SCHEMA: &str = "CREATE TABLE projects(id INTEGER PRIMARY KEY); \
    CREATE TABLE issues(project REFERENCES projects(id) ON DELETE CASCADE)";
const REBUILD: &str = "CREATE TABLE new_projects(id INTEGER PRIMARY KEY, name DEFAULT 'none')";
const MOVE_BATCH: &str = "PRAGMA foreign_keys = OFF; \
    INSERT INTO new_projects(id) SELECT id FROM projects ORDER BY id LIMIT 1; \
    DELETE FROM projects WHERE id <= (SELECT max(id) FROM new_projects)";
const SWITCH: &str =
    "PRAGMA foreign_keys = OFF; DROP TABLE projects; ALTER TABLE new_projects RENAME TO projects";

pub(super) fn migrates_manually(cluster: &Cluster) -> Result<()> {
    let configs = [
        format!("--config=migration.1={SCHEMA}"),
        format!("--config=migration.2=DROP TABLE IF EXISTS new_projects; {REBUILD}; {SWITCH}"),
        "--config=migration.3=ALTER TABLE issues ADD state DEFAULT 'open'".to_owned(),
    ];
    cluster.deploy("sql", "tracker", &["--state-scope", "object", &configs[0], &configs[1], &configs[2]])?;
    let sql = |args: &[&str]| cluster.cli(&[&["sql", "tracker", "acme"], args].concat());
    let read = || {
        let steps = json!(["SELECT name, state FROM projects JOIN issues ON project = id"]);
        cluster.cli(&["call", "tracker", "acme", "--body", &steps.to_string()])
    };
    expect_error(sql(&["--mark-applied", "1"]), "has no data")?;

    sql(&[
        "--write",
        &format!("{SCHEMA}; INSERT INTO projects VALUES (1), (2); INSERT INTO issues VALUES (2)"),
    ])?;
    ensure!(read().is_err(), "the first migration must fail, because its tables exist");
    sql(&["--mark-applied", "1"])?;
    sql(&["--lock"])?;
    for script in [REBUILD, MOVE_BATCH, MOVE_BATCH, SWITCH] {
        sql(&["--write", script])?;
        // Without the lock, this call would run the migration, which drops the moved rows.
        expect_error(read(), "locked this database")?;
    }
    expect_output(
        sql(&["--mark-applied", "2", "--json"]).map(|text| text.replace([' ', '\n'], "")),
        r#"{"changes":1}"#,
    )?;
    sql(&["--unlock"])?;
    let output = read()?;
    ensure!(output.contains(r#"[["none","open"]]"#), "{output}");
    expect_output(sql(&["--mark-applied", "3"]), "\"acme\" has already applied the first 3 migration(s)\n")
}

pub(super) fn locks_workload_without_migrations(cluster: &Cluster) -> Result<()> {
    cluster.deploy("sql", "unmigrated", &["--state-scope", "object"])?;
    let sql = |flag: &str| cluster.cli(&["sql", "unmigrated", "acme", flag]);
    let run = |statement: &str| {
        cluster.cli(&["call", "unmigrated", "acme", "--body", &json!([statement]).to_string()])
    };
    run("CREATE TABLE notes(text)")?;
    sql("--lock")?;
    expect_error(run("INSERT INTO notes VALUES ('early')"), "locked this database")?;
    sql("--unlock")?;
    let output = run("SELECT count(*) FROM notes")?;
    ensure!(output.contains("[[0]]"), "{output}");
    Ok(())
}
