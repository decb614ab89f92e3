//! The cost of history: the write rate of hot objects, and the size after 288 intervals.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde_json::{Value, json};
use shardloom_harness::clients::run_clients;
use shardloom_harness::cluster::Cluster;
use shardloom_harness::sql::{DEPLOY_FLAGS, GUEST};

use super::SqlBench;
use super::server::start_cluster;
use crate::bench::connection::{Connection, encode_call};

const SCHEMA: &str = "--config=migration.1=CREATE TABLE issues(id TEXT PRIMARY KEY, status, body); \
    CREATE INDEX by_status ON issues(status)";
const INTERVALS: u64 = 288;
/// The initial rows of each database, and the inserts per interval.
const DAYS: [(u64, u64); 3] = [(2_000, 1), (20_000, 5), (20_000, 50)];

pub(super) fn run(bench: &SqlBench) -> Result<()> {
    let cluster = start_cluster(3)?;
    for (name, flag) in [("off", "--history=off"), ("on", "--history=24h")] {
        cluster.deploy(GUEST, name, &[&DEPLOY_FLAGS[..], &[SCHEMA, flag]].concat())?;
    }
    for (name, step) in [("insert", insert(1)), ("key-value write", json!({ "set": "a", "value": "b" }))] {
        for &clients in &bench.clients {
            let count = |workload| count_calls(&cluster, workload, &step, clients, bench.seconds);
            let mut ratios =
                (0..bench.rounds).map(|_| Ok(count("on")? / count("off")?)).collect::<Result<Vec<f64>>>()?;
            ratios.sort_by(f64::total_cmp);
            println!(
                "{name}, {clients} client(s): {:.2} of the rate without history",
                ratios[ratios.len() / 2]
            );
        }
    }
    DAYS.into_iter().try_for_each(|(rows, inserts)| measure_day(&cluster, rows, inserts))
}

/// Returns a step that adds rows whose random keys are as long as UUIDs.
fn insert(rows: u64) -> Value {
    json!(format!(
        "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT {rows}) \
         INSERT INTO issues SELECT hex(randomblob(18)), abs(random() % 3), hex(randomblob(150)) FROM n"
    ))
}

fn count_calls(cluster: &Cluster, workload: &str, step: &Value, clients: usize, seconds: u64) -> Result<f64> {
    let end = Instant::now() + Duration::from_secs(seconds);
    let counts = run_clients(0..clients, |client| {
        let mut connection = Connection::open(cluster.node(0).addresses.http)?;
        let request = encode_call(workload, &format!("hot-{client}"), "run", &json!([step]).to_string());
        let mut count = 0.0;
        while Instant::now() < end {
            connection.exchange(&request)?;
            count += 1.0;
        }
        Ok(count)
    })?;
    Ok(counts.iter().sum())
}

fn measure_day(cluster: &Cluster, rows: u64, inserts: u64) -> Result<()> {
    let key = format!("day-{rows}-{inserts}.");
    for count in [rows / 10; 10] {
        cluster.call(0, "on", &key, "run", json!([insert(count)]).to_string().as_bytes())?.ensure_ok()?;
    }
    // Each write of an operator starts a point, as a new interval does.
    let write = json!({ "key": key, "statement": insert(inserts), "write": true });
    for _ in 0..INTERVALS {
        cluster.admin(0, "POST", "/v1/workloads/on/sql").json(&write).send()?.ensure_ok()?;
    }
    let megabytes = |subject: &str| {
        let list: Value = cluster
            .admin(0, "GET", &format!("/v1/workloads/on/objects?prefix={key}&{subject}=true"))
            .send()?
            .ensure_ok()?
            .json()?;
        list["bytes"][0].as_f64().map(|bytes| bytes / 1e6).context("the object is not listed")
    };
    println!(
        "{} inserts per day: {:.1} MB of history for a database of {:.1} MB",
        inserts * INTERVALS,
        megabytes("history")?,
        megabytes("sizes")?
    );
    Ok(())
}
