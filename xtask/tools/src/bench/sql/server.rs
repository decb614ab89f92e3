//! Starts nodes that run the `sql` guest, and sends steps to them or to workerd.

use std::net::SocketAddr;

use anyhow::Result;
use serde_json::{Value, json};
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT};
use shardloom_harness::sql::{DEPLOY_FLAGS, GUEST};

use super::schema;
use crate::bench::connection::{Connection, encode_call};

/// The key of the object that has the benchmark's table.
pub(super) const KEY: &str = "issues";

/// Starts a cluster in which every node is a replica, and deploys the guest with the default limits.
pub(super) fn start_cluster(nodes: usize) -> Result<Cluster> {
    let options = ClusterOptions { shards: 4, replicas: nodes as u32, ..ClusterOptions::new(nodes)? };
    let cluster = Cluster::start_with(options)?;
    cluster
        .wait("the guest to deploy", READY_TIMEOUT, |cluster| cluster.deploy(GUEST, GUEST, &DEPLOY_FLAGS))?;
    Ok(cluster)
}

/// Encodes a call with a single step.
pub(super) fn encode_step(key: &str, method: &str, step: &Value) -> Vec<u8> {
    encode_call(GUEST, key, method, &json!([step]).to_string())
}

/// Sends a call with a single step, and returns its result.
pub(super) fn run_step(connection: &mut Connection, key: &str, method: &str, step: &Value) -> Result<Value> {
    connection.exchange(&encode_step(key, method, step))?;
    let [result] = serde_json::from_slice::<[Value; 1]>(connection.body())?;
    Ok(result)
}

/// Creates and fills the benchmark's table.
pub(super) fn fill_table(address: SocketAddr, rows: u64) -> Result<()> {
    let mut connection = Connection::open(address)?;
    let mut steps = schema::setup(rows).into_iter().map(|sql| json!({ "sql": sql }));
    steps.try_for_each(|step| run_step(&mut connection, KEY, "run", &step).map(drop))
}
