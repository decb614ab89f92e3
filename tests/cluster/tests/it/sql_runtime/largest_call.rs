//! A call that changes as many pages as the limit allows must commit. Its log entry has a row for each page,
//! whose size depends on the object's key, and on whether the page replaces an earlier one.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT, with_cluster};

use super::{check_rows, deploy, options, run};

/// Each row fills one page.
const SCHEMA: &str = "CREATE TABLE t(id INTEGER PRIMARY KEY, generation, data); \
                      CREATE INDEX by_generation ON t(generation)";
const INSERT: &str = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ?) \
                      INSERT INTO t(generation, data) SELECT 0, randomblob(4000) FROM n";
const DELETE: &str = "DELETE FROM t WHERE id IN (SELECT id FROM t ORDER BY id DESC LIMIT ?)";

/// Returns a statement that overwrites older rows with `random_bytes` of data, and pads them with zeros.
fn overwrite(generation: usize, random_bytes: usize) -> String {
    let data = format!("unhex(hex(randomblob({random_bytes})) || hex(zeroblob(4000 - {random_bytes})))");
    format!(
        "UPDATE t SET generation = {generation}, data = {data} \
         WHERE id IN (SELECT id FROM t WHERE generation < {generation} LIMIT ?)"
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

fn check_largest_calls(nodes: usize, key: &str, pages_min: u64) {
    with_cluster(options(nodes), |cluster| {
        deploy(cluster, &[SCHEMA], &[])?;
        // A page that is just too short to be split stays in the log entry, which is the worst case.
        let (full, short) = (overwrite(1, 4_000), overwrite(2, key.len() + 32));
        let mut counts = [0; 6];
        for (count, sql) in counts.iter_mut().zip([INSERT, INSERT, &full, DELETE, INSERT, &short]) {
            *count = change_most_rows(cluster, key, sql)?;
            ensure!(*count >= pages_min, "{sql} changed only {count} rows");
        }
        println!("rows per call with a key of {} bytes: {counts:?}", key.len());
        (0..nodes).try_for_each(|node| cluster.kill(node))?;
        (0..nodes).try_for_each(|node| cluster.restart(node))?;
        let [first, second, _, deleted, third, shortened] = counts;
        let expected = json!([[first + second + third - deleted, shortened]]);
        cluster.wait("the rows to be readable", READY_TIMEOUT, |cluster| {
            check_rows(cluster, key, "query", "SELECT count(*), sum(generation = 2) FROM t", expected.clone())
        })?;
        cluster.wait("the integrity check to pass", READY_TIMEOUT, |cluster| {
            check_rows(cluster, key, "query", "PRAGMA integrity_check", json!([["ok"]]))
        })
    });
}

#[test]
fn commits_with_short_key() {
    check_largest_calls(1, "a", 3_900);
}

#[test]
fn commits_with_uuid_key() {
    check_largest_calls(3, "0b8f6c1e-7a52-4c0d-9f3b-5d2e8a41c967", 3_400);
}

#[test]
fn commits_with_longest_key() {
    check_largest_calls(1, &"k".repeat(512), 500);
}
