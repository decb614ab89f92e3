//! Gateways, with the guest `gateway` in front of the rooms of the guest `live`.

mod access;
mod applications;
mod deploys;
mod direct;
mod failures;
mod files;
mod guard;
mod streams;
mod workers;

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value;
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::http::{Reply, RequestBuilder, call_path};
use shardloom_harness::live::socket::Socket;

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

fn with_gateway(nodes: usize, settings: &[&str], test: impl FnOnce(&mut Cluster) -> Result<()>) {
    let flags = settings.iter().map(|setting| format!("--set={setting}")).collect();
    with_cluster(
        ClusterOptions::new(nodes).map(|options| ClusterOptions { shards: 6, flags, ..options }),
        |cluster| {
            cluster.deploy("live", "live", &["--state-scope=object", "--callers=token"])?;
            deploy_gateway(cluster, &[])?;
            test(cluster)
        },
    );
}

fn deploy_gateway(cluster: &Cluster, flags: &[&str]) -> Result<()> {
    cluster.deploy("gateway", "site", &[&["--key-from=none", "--grant=invoke:live"], flags].concat())
}

/// Replaces the gateway with one that uses the `objects` import and the `http-handler` export.
fn deploy_direct(cluster: &Cluster, flags: &[&str]) -> Result<()> {
    cluster.deploy("gateway-direct", "site", &[&["--key-from=none", "--grant=invoke:live"], flags].concat())
}

fn path(room: &str, method: &str) -> String {
    format!("/w/site{}", call_path("live", room, method))
}

/// Builds an increment through the gateway.
fn add<'a>(cluster: &'a Cluster, node: usize, room: &str) -> RequestBuilder<'a> {
    cluster.request(node, "POST", &path(room, "add")).timeout(WAIT_TIMEOUT)
}

/// Reads a room without the gateway.
fn read(cluster: &Cluster, room: &str) -> Result<Reply> {
    cluster.admin(cluster.first_running()?, "POST", &call_path("live", room, "get")).send()?.ensure_ok()
}

fn wait_for_count(cluster: &Cluster, room: &str, expected: u32) -> Result<()> {
    cluster.wait("the count", WAIT_TIMEOUT, |cluster| {
        let count = read(cluster, room)?.text();
        ensure!(count == expected.to_string(), "{room} has the count {count}");
        Ok(())
    })
}

fn open_socket(cluster: &Cluster, node: usize, path: &str) -> Result<Socket> {
    Socket::open_path(cluster.node(node).addresses.http, path, ("x-user", "ada"))
}

#[track_caller]
fn assert_problem(reply: &Reply, status: u16, executed: &str, detail: &str) {
    let problem: Value = reply.json().expect("the reply is JSON");
    assert!(
        reply.status == status && problem["executed"] == executed && reply.text().contains(detail),
        "{problem}"
    );
}

#[track_caller]
fn assert_fails<T>(result: Result<T>, expected: &str) {
    let error = format!("{:#}", result.err().expect(expected));
    assert!(error.contains(expected), "{error}");
}
