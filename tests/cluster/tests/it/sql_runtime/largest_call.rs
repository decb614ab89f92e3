//! A call that changes as many pages as `batch_bytes` allows must commit, also with history. Its pages are in
//! its own log entry up to a number that depends on the object's key, and otherwise in a patch.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT, with_cluster};

use super::{check_past, check_rows, deploy, options, run};

/// Each row fills one page.
const SCHEMA: &str = "CREATE TABLE t(id INTEGER PRIMARY KEY, generation, data); \
                      CREATE INDEX by_generation ON t(generation)";
const INSERT: &str = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ?) \
                      INSERT INTO t(generation, data) SELECT 0, randomblob(4000) FROM n";

/// Returns a statement that overwrites older rows with `random_bytes` of data, and pads them with zeros.
fn overwrite(generation: usize, random_bytes: usize) -> String {
    let data = format!("unhex(hex(randomblob({random_bytes})) || hex(zeroblob(4000 - {random_bytes})))");
    format!(
        "UPDATE t SET generation = {generation}, data = {data} \
         WHERE id IN (SELECT id FROM t WHERE generation < {generation} ORDER BY id LIMIT ?)"
    )
}

/// Runs a statement on ever fewer rows in one call, until not even one row fits. Returns the number of
/// changed rows.
fn change_most_rows(cluster: &Cluster, key: &str, sql: &str) -> Result<u64> {
    let counts = (0..=12).rev().map(|power| 1 << power).chain([1, 1]);
    let steps: Value = counts.map(|count| json!({ "sql": sql, "values": [count], "try": true })).collect();
    let results = run(cluster, key, steps)?;
    let last = &results[results.len() - 1];
    ensure!(last["error"] == "SQLITE_FULL", "{sql} did not reach the limit: {last}");
    Ok(results.iter().filter_map(|result| result["changes"].as_u64()).sum())
}

/// `entry_rows` is slightly less than one log entry holds.
fn check_largest_calls(nodes: usize, key: &str, entry_rows: u64) {
    with_cluster(options(nodes), |cluster| {
        deploy(cluster, &[SCHEMA], &["--history=1h"])?;
        let mut counts = [0; 3];
        for (count, sql) in counts.iter_mut().zip([INSERT, INSERT, &overwrite(1, 4_000)]) {
            *count = change_most_rows(cluster, key, sql)?;
            ensure!(*count >= 3_900, "{sql} changed only {count} rows");
        }
        let total = counts[0] + counts[1];
        deploy(cluster, &[SCHEMA], &["--config=second=version"])?;
        // A page that is just too short to be split stays in the log entry, which is the worst case.
        let short = key.len() + 32;
        for (generation, bytes, rows) in
            [(2, 4_000, entry_rows.min(3_900)), (3, short, entry_rows), (4, short, total)]
        {
            run(cluster, key, json!([{ "sql": overwrite(generation, bytes), "values": [rows] }]))?;
        }
        run(cluster, key, json!(["DELETE FROM t WHERE id > 10"]))?;
        (0..nodes).try_for_each(|node| cluster.kill(node))?;
        (0..nodes).try_for_each(|node| cluster.restart(node))?;
        let expected = json!([[10, 10]]);
        cluster.wait("the rows to be readable", READY_TIMEOUT, |cluster| {
            check_rows(cluster, key, "query", "SELECT count(*), sum(generation = 4) FROM t", expected.clone())
        })?;
        cluster.wait("the integrity check to pass", READY_TIMEOUT, |cluster| {
            check_rows(cluster, key, "query", "PRAGMA integrity_check", json!([["ok"]]))
        })?;
        check_past(
            cluster,
            key,
            &["--before-version=2"],
            "SELECT count(*), sum(generation) FROM t",
            json!([[total, counts[2]]]),
        )
    });
}

#[test]
fn commits_with_short_key() {
    check_largest_calls(1, "a", 5_700);
}

#[test]
fn commits_with_uuid_key() {
    check_largest_calls(3, "0b8f6c1e-7a52-4c0d-9f3b-5d2e8a41c967", 3_400);
}

#[test]
fn commits_with_longest_key() {
    check_largest_calls(1, &"k".repeat(512), 530);
}
