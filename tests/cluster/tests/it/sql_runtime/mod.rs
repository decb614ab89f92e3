//! SQL on real nodes. The host's tests cover the cases that need no cluster.

mod history;
mod imports;
mod largest_call;
mod pending_migrations;
mod repairs;
mod tenants;
mod versions;

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::http::{Reply, call_path};
use shardloom_harness::sql::{DEPLOY_FLAGS, GUEST};

/// The timeout of a call that writes 16 MiB on a busy machine.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);

const TABLE: &str = "CREATE TABLE t(id INTEGER PRIMARY KEY AUTOINCREMENT, data)";
const COUNT: &str = "SELECT count(*) FROM t";

/// Returns the options for a cluster in which every node stores every shard.
fn options(nodes: usize) -> Result<ClusterOptions> {
    Ok(ClusterOptions { shards: 4, replicas: nodes as u32, ..ClusterOptions::new(nodes)? })
}

/// Deploys the guest as `w`. Its migrations are named `step-1` and up.
fn deploy(cluster: &Cluster, migrations: &[&str], flags: &[&str]) -> Result<()> {
    let flag = |(number, script)| format!("--config=migration.step-{number}={script}");
    let config: Vec<String> = (1..).zip(migrations).map(flag).collect();
    let config: Vec<&str> = config.iter().map(String::as_str).collect();
    cluster.deploy(GUEST, "w", &[&DEPLOY_FLAGS[..], &["--limit=deadline_ms=60000"], &config, flags].concat())
}

fn call(cluster: &Cluster, key: &str, method: &str, steps: Value) -> Result<Reply> {
    let request = cluster.request(cluster.first_running()?, "POST", &call_path("w", key, method));
    let request = request.header("shardloom-timeout-ms", &CALL_TIMEOUT.as_millis().to_string());
    request.json(&steps).timeout(2 * CALL_TIMEOUT).send()
}

/// Runs a call that must succeed, and returns the result of each step.
fn run(cluster: &Cluster, key: &str, steps: Value) -> Result<Vec<Value>> {
    call(cluster, key, "run", steps)?.ensure_ok()?.json()
}

/// Checks the rows of a statement, which runs with the given method.
fn check_rows(cluster: &Cluster, key: &str, method: &str, sql: &str, expected: Value) -> Result<()> {
    let results: Value = call(cluster, key, method, json!([sql]))?.ensure_ok()?.json()?;
    ensure!(results[0]["rows"] == expected, "{method} of {sql} on {key}: {results}, expected {expected}");
    Ok(())
}

fn cli_json(cluster: &Cluster, args: &[&str]) -> Result<Value> {
    Ok(serde_json::from_str(&cluster.cli(&[args, &["--json"]].concat())?)?)
}

/// Checks that a command fails with this text, and returns its standard output.
fn check_fails(cluster: &Cluster, args: &[&str], expected: &str) -> Result<Vec<u8>> {
    let output = cluster.cli_output(args)?;
    ensure!(
        !output.status.success() && String::from_utf8_lossy(&output.stderr).contains(expected),
        "{args:?}: {output:?}"
    );
    Ok(output.stdout)
}

/// Checks the rows of an operator's statement on the state that `flags` select.
fn check_past(cluster: &Cluster, key: &str, flags: &[&str], sql: &str, expected: Value) -> Result<()> {
    let result = cli_json(cluster, &[&["sql", "w", key, sql], flags].concat())?;
    ensure!(result["rows"] == expected, "{sql} with {flags:?}: {result}, expected {expected}");
    Ok(())
}

/// Writes a file for a command, and returns its path.
fn write_file(cluster: &Cluster, name: &str, contents: impl AsRef<[u8]>) -> Result<String> {
    let path = cluster.directory().join(name);
    std::fs::write(&path, contents)?;
    Ok(path.display().to_string())
}

/// Returns a statement that adds rows of about one page each to `t`.
fn insert_pages(count: usize) -> String {
    format!(
        "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT {count}) \
         INSERT INTO t(data) SELECT randomblob(4000) FROM n"
    )
}

#[test]
fn resident_object_forgets_uncommitted_and_erased_rows() {
    with_cluster(options(1), |cluster| {
        deploy(cluster, &["CREATE TABLE t(name)"], &["--resident"])?;
        let insert = |name: &str| json!({ "sql": "INSERT INTO t VALUES (?)", "values": [name] });
        let check = |key, rows: Value| {
            let check = |method| check_rows(cluster, key, method, "SELECT name FROM t", rows.clone());
            ["run", "query"].into_iter().try_for_each(check)
        };
        for key in ["ada", "bob"] {
            run(cluster, key, json!([insert(key)]))?;
        }
        let endings = [
            (json!({ "do": "reject" }), 409),
            (json!({ "do": "trap" }), 500),
            (json!({ "do": "discard" }), 200),
            (json!("BEGIN"), 422),
        ];
        for (ending, status) in endings {
            let reply = call(cluster, "ada", "run", json!([insert("lost"), ending]))?;
            ensure!(reply.status == status, "{ending}: {} {}", reply.status, reply.text());
            check("ada", json!([["ada"]]))?;
        }
        run(cluster, "ada", json!([insert("lost"), { "do": "erase" }]))?;
        check("ada", json!([]))?;
        check("bob", json!([["bob"]]))?;
        cluster.cli(&["erase", "w", "bob"])?;
        check("bob", json!([]))
    });
}
