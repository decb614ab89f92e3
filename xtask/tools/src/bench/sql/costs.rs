//! The bytes that a write replicates, the time to open a database, and the memory of an instance.

use std::net::SocketAddr;
use std::time::Instant;

use anyhow::{Context, Result};
use serde_json::{Value, json};
use shardloom_harness::cluster::Cluster;
use shardloom_harness::sql::{DEPLOY_FLAGS, GUEST};

use super::schema::Operation;
use super::server::{KEY, encode_step, fill_table, run_step, start_cluster};
use crate::bench::connection::Connection;
use crate::bench::process_stats::resident_kib;
use crate::bench::samples::Samples;

const NODES: usize = 3;
/// The number of calls in each measurement.
const CALLS: usize = 2_000;
const TABLES: usize = 10;
/// The number of resident objects whose memory is averaged.
const OBJECTS: usize = 200;

pub(super) fn run(rows: u64) -> Result<()> {
    replicated_bytes(rows)?;
    let cluster = start_cluster(1)?;
    let keys: Vec<String> = (0..OBJECTS).map(|number| format!("object-{number}")).collect();
    let mut connection = Connection::open(cluster.node(0).addresses.http)?;
    let schema: Value = (0..TABLES).map(table).collect::<String>().into();
    keys.iter().try_for_each(|key| run_step(&mut connection, key, "run", &schema).map(drop))?;
    open_time(&mut connection, &keys)?;
    instance_memory(&cluster, &keys)
}

fn table(number: usize) -> String {
    format!(
        "CREATE TABLE t{number}(id INTEGER PRIMARY KEY, owner TEXT NOT NULL, state TEXT DEFAULT 'open',
                                created INTEGER NOT NULL, body TEXT);
         CREATE INDEX t{number}_by_owner ON t{number}(owner, created);
         INSERT INTO t{number} VALUES (1, 'ada', 'open', 0, 'text');"
    )
}

fn select() -> Value {
    json!("SELECT body FROM t0 WHERE id = 1")
}

/// Measures all traffic from the owner, including packet headers and heartbeats.
fn replicated_bytes(rows: u64) -> Result<()> {
    let cluster = start_cluster(NODES)?;
    let reply = cluster.call(0, GUEST, KEY, "query", b"[]")?.ensure_ok()?;
    let owner = cluster.index_of(reply.header("shardloom-node"))?;
    let address: SocketAddr = cluster.node(owner).addresses.http;
    fill_table(address, rows)?;
    let mut connection = Connection::open(address)?;
    let sent_bytes = || cluster.metric::<f64>(owner, "shardloom_peer_sent_bytes_total");
    for operation in [Operation::Insert, Operation::KeyValueWrite] {
        let steps = operation.steps(rows, 0);
        let mut write = |steps: &[Value]| {
            steps.iter().try_for_each(|step| connection.exchange(&encode_step(KEY, "run", step)))
        };
        // The slower replica catches up during the warm-up.
        write(&steps[..CALLS / 4])?;
        let before = sent_bytes()?;
        write(&steps[CALLS..2 * CALLS])?;
        let bytes = (sent_bytes()? - before) / (CALLS * (NODES - 1)) as f64;
        println!("{}: {bytes:.0} bytes sent to each other replica", operation.name());
    }
    Ok(())
}

/// Compares a call that reuses the instance's connection with one that follows a call to another object.
fn open_time(connection: &mut Connection, keys: &[String]) -> Result<()> {
    let (mut opening, mut reusing) = (Samples::default(), Samples::default());
    for key in keys.iter().cycle().take(CALLS) {
        let request = encode_step(key, "query", &select());
        for samples in [&mut opening, &mut reusing] {
            let started = Instant::now();
            connection.exchange(&request)?;
            samples.add(started.elapsed());
        }
    }
    let (opening, reusing) = (opening.quantile_ms(0.5), reusing.quantile_ms(0.5));
    println!(
        "opening {TABLES} tables and {TABLES} indexes: {:.3} ms (p50 of a select: {opening:.3} ms with it, \
         {reusing:.3} ms without)",
        opening - reusing
    );
    Ok(())
}

/// Measures the node's growth as each object gets a resident instance, and then opens its database.
fn instance_memory(cluster: &Cluster, keys: &[String]) -> Result<()> {
    cluster.deploy(GUEST, GUEST, &[&DEPLOY_FLAGS[..], &["--resident"]].concat())?;
    let mut connection = Connection::open(cluster.node(0).addresses.http)?;
    let pid = cluster.node(0).pid().context("the node is not running")?;
    let before = resident_kib(pid)?;
    for (state, step) in
        [("before its first statement", json!({ "get": "row" })), ("after a select", select())]
    {
        keys.iter().try_for_each(|key| run_step(&mut connection, key, "run", &step).map(drop))?;
        let kib = resident_kib(pid)?.saturating_sub(before) / keys.len() as u64;
        println!("memory per instance {state}: {kib} KiB");
    }
    Ok(())
}
