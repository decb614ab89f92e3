//! `shardloom sql`, and how `shardloom state` treats a database. The workload `w` has no SQL of its own.

mod export;
mod history;
mod import;
mod mistakes;

use std::io::Write;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, with_cluster};

use crate::cli_feedback::at_terminal;

/// The text that must never reach the audit log.
const SECRET: &str = "swordfish";

/// Runs a test on a cluster with one shard, so that only one node compiles SQLite.
fn with_workload(nodes: usize, test: impl FnOnce(&mut Cluster) -> Result<()>) {
    with_cluster(
        ClusterOptions::new(nodes).map(|options| ClusterOptions { shards: 1, ..options }),
        |cluster| {
            cluster.deploy("scripted", "w", &["--state-scope", "object"])?;
            test(cluster)
        },
    );
}

/// Runs `shardloom sql` on the object `ada`.
fn sql(cluster: &Cluster, args: &[&str]) -> Result<String> {
    cluster.cli(&[&["sql", "w", "ada"], args].concat())
}

fn expect_error(result: Result<String>, cause: &str) -> Result<()> {
    let error = result.err().with_context(|| format!("expected the error {cause:?}"))?.to_string();
    // The harness puts the arguments first.
    ensure!(error.split_once("shardloom: ").is_some_and(|(_, message)| message.contains(cause)), "{error}");
    Ok(())
}

fn expect_output(result: Result<String>, expected: &str) -> Result<()> {
    let output = result?;
    ensure!(output == expected, "expected {expected:?}, but got {output:?}");
    Ok(())
}

/// Returns a statement that adds `count` rows of one page each to the table `blobs`.
fn insert_blobs(count: usize) -> String {
    format!(
        "CREATE TABLE IF NOT EXISTS blobs (id INTEGER PRIMARY KEY, data); \
         WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {count}) \
         INSERT INTO blobs (data) SELECT randomblob(4000) FROM n"
    )
}

#[test]
fn queries_changes_and_exports_a_database() {
    with_workload(1, |cluster| {
        explains_missing_databases(cluster)?;
        reads_and_writes(cluster)?;
        failures_change_nothing(cluster)?;
        // More pages than a listing returns at once, and than a call writes without splitting them.
        sql(cluster, &["--write", &insert_blobs(300)])?;
        state_summarizes_pages(cluster)?;
        export::survives_restore(cluster)?;
        export::keeps_existing_files(cluster)?;
        audit_omits_data(cluster)?;
        history::migrates_large_object(cluster)?;
        import::imports_files_of_sqlite3(cluster)
    });
}

fn explains_missing_databases(cluster: &Cluster) -> Result<()> {
    cluster.deploy("scripted", "shared", &[])?;
    cluster.call(0, "w", "ada", "", b"set name Ada")?.ensure_ok()?;
    for flags in [&[][..], &["SELECT 1"], &["--export", "-"], &["--write", "DELETE FROM notes"]] {
        for (workload, key, cause) in [
            ("w", "adda", "\"adda\" has no data in w"),
            ("w", "ada", "\"ada\" in w has no SQL database"),
            ("shared", "ada", "uses shard scope"),
            ("none", "ada", "not found"),
        ] {
            expect_error(cluster.cli(&[&["sql", workload, key], flags].concat()), cause)?;
        }
    }
    expect_output(cluster.cli(&["objects", "w"]), "ada\n")
}

fn reads_and_writes(cluster: &Cluster) -> Result<()> {
    // A script as a Windows editor saves it.
    let script =
        "\u{feff}-- Notes\r\nBEGIN;\r\nCREATE TABLE notes (id INTEGER PRIMARY KEY, body);\r\nCOMMIT;\r\n";
    let mut command = cluster.cli_command(&["sql", "w", "ada", "--write"])?;
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    child.stdin.take().context("no standard input")?.write_all(script.as_bytes())?;
    let output = String::from_utf8(child.wait_with_output()?.stdout)?;
    expect_output(Ok(output), "created the database of \"ada\"\ncommitted\n")?;

    let tables = "name   type   columns\nnotes  table  id, body\n";
    expect_output(sql(cluster, &[]), tables)?;
    let (is_ok, on_terminal) = at_terminal(cluster, &["sql", "w", "ada"], "")?;
    ensure!(is_ok && on_terminal.replace('\r', "").contains(tables), "{on_terminal}");

    let insert = "INSERT INTO notes VALUES (1, ?), (2, ?), (3, ?), (4, ?), (5, ?)";
    let text = format!("--param=1={SECRET}'\n\u{1b}[2J");
    let flags = [
        text.as_str(),
        "--param=2=-9223372036854775808",
        "--param=3=x'00ff'",
        "--param=4=NULL",
        "--param=5=0.1",
    ];
    let output = sql(cluster, &[&["--write", insert], &flags[..]].concat());
    expect_output(output, "committed; the last statement changed 5 row(s)\n")?;
    let result: Value = serde_json::from_str(&sql(cluster, &["--json", "SELECT body FROM notes"])?)?;
    let (text, integer) = (format!("{SECRET}'\n\u{1b}[2J"), json!({ "integer": "-9223372036854775808" }));
    ensure!(result["rows"] == json!([[text], [integer], [{ "blob": "00ff" }], [null], [0.1]]), "{result}");
    let output = sql(cluster, &["SELECT body FROM notes WHERE id = :id", "--param", "id=1"]);
    expect_output(output, &format!("body\n{SECRET}'\\n\\u{{1b}}[2J\n"))?;
    expect_output(sql(cluster, &["SELECT * FROM notes WHERE id = 9"]), "no rows\n")?;
    expect_output(sql(cluster, &["--write", "DELETE FROM notes WHERE id = 9"]), "nothing changed\n")
}

fn failures_change_nothing(cluster: &Cluster) -> Result<()> {
    let endless =
        "DELETE FROM notes; WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT sum(i) FROM n";
    let large = "SELECT zeroblob(4000000) FROM notes";
    for (args, cause) in [
        (&["DELETE FROM notes"][..], "pass --write"),
        (&["PRAGMA query_only = OFF; DELETE FROM notes"], "pass --write"),
        (&["--write", &format!("DELETE FROM notes; SELECT {SECRET}")], "no such column"),
        (&["--write", "BEGIN; DELETE FROM notes"], "left a transaction open"),
        (&["--write", endless, "--timeout", "200ms"], "stopped after 200 ms"),
        (&["SELECT 1", "--timeout", "1h"], "expected 1 to 120000"),
        (&[large], "reply_bytes"),
        (&["SELECT ‘a’"], "curly quote"),
        (&[".tables"], "sqlite3"),
        (&["--write"], "the statement is missing"),
        (&["SELECT ?, :a", "--param=1=1", "--param=a=1"], "not both"),
    ] {
        expect_error(sql(cluster, args), cause)?;
    }
    let token = cluster.cli(&["token", "create", "--role", "deployer", "--name", "ci", "--json"])?;
    let token = serde_json::from_str::<Value>(&token)?["token"].as_str().context("no token")?.to_owned();
    for (method, path) in [("POST", "/v1/workloads/w/sql"), ("GET", "/v1/workloads/w/database?key=ada")] {
        ensure!(cluster.request(0, method, path).token(&token).send()?.status == 403, "{path}");
    }
    expect_output(sql(cluster, &["SELECT count(*) AS n FROM notes"]), "n\n5\n")
}

fn state_summarizes_pages(cluster: &Cluster) -> Result<()> {
    let state = |args: &[&str]| cluster.cli(&[&["state", "w", "ada"], args].concat());
    // This bucket sorts after the database.
    state(&["--bucket", "wishes", "--set", "tea=2"])?;
    let pages = sql(cluster, &["PRAGMA page_count"])?;
    let pages: usize = pages.split_whitespace().last().context("no page count")?.parse()?;
    for order in [&[][..], &["--reverse"]] {
        let table = state(order)?;
        let parts = ["Ada", "tea", &format!("{} bytes in {pages} page(s)", pages * 4096)];
        ensure!(table.lines().count() == 4 && parts.iter().all(|part| table.contains(part)), "{table}");
    }
    let first: Value = serde_json::from_str(&state(&["--json", "--page"])?)?;
    let second: Value =
        serde_json::from_str(&state(&["--json", "--after", first["next"].as_str().context("no cursor")?])?)?;
    let rows = [&first, &second].into_iter().filter_map(|page| page["rows"].as_array()).flatten();
    let page_rows = rows.filter(|row| row["bucket"] == "$sql" && row["key"] != "head").count();
    ensure!(page_rows == pages, "the JSON has {page_rows} of {pages} pages");
    for edit in [["--delete", "00000002"], ["--set", "head=x"]] {
        expect_error(state(&[&["--bucket", "$sql"], &edit[..]].concat()), "shardloom sql --write")?;
    }
    Ok(())
}

fn audit_omits_data(cluster: &Cluster) -> Result<()> {
    let audit = cluster.cli(&["audit", "--json"])?;
    for action in ["query", "write to", "export"] {
        ensure!(audit.contains(&format!(r#"{action} the database of \"ada\" in w"#)), "{action}: {audit}");
    }
    ensure!(audit.contains("SQLITE_ERROR") && !audit.contains(SECRET) && !audit.contains("notes"), "{audit}");
    ensure!(!cluster.logs().contains(SECRET) && !cluster.cli(&["logs", "w"])?.contains(SECRET));
    Ok(())
}
