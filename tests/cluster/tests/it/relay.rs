//! One broken link between two nodes. The simulator checks the time bounds, and links to the leader.

use std::time::Duration;

use anyhow::{Result, ensure};
use shardloom_harness::capability::Capability;
use shardloom_harness::cluster::with_cluster;
use shardloom_harness::http::call_path;
use shardloom_harness::namespaces::Cut;
use shardloom_harness::network::Network;
use shardloom_harness::{Cluster, ClusterOptions};

/// Timeout for any step on a loaded machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
/// Shorter than the timeouts of a connection and of a dial, so that no call sees the link fail.
const CALL_TIMEOUT_MS: &str = "3000";
const KEYS: usize = 12;

/// Writes every key through every ready node, with and without streamed bodies. Returns the number of nodes.
fn write_all(cluster: &Cluster) -> Result<usize> {
    let is_ready =
        |node: &usize| cluster.request(*node, "GET", "/readyz").send().is_ok_and(|reply| reply.status == 200);
    let ready = Vec::from_iter((0..cluster.size()).filter(is_ready));
    let large_body = "x".repeat(300_000);
    for (node, key) in ready.iter().flat_map(|node| (0..KEYS).map(|key| (*node, key.to_string()))) {
        let post =
            |path: &str| cluster.request(node, "POST", path).header("shardloom-timeout-ms", CALL_TIMEOUT_MS);
        post(&call_path("w", &key, "add")).body("1").send()?.ensure_ok()?;
        let reply =
            post("/w/files/echo").header("x-key", &key).body(large_body.as_str()).send()?.ensure_ok()?;
        ensure!(reply.text() == large_body, "{} bytes were echoed", reply.body.len());
    }
    Ok(ready.len())
}

/// Cuts the link in both directions, and then in each.
#[test]
fn all_nodes_serve_without_the_link_between_followers() {
    if !Capability::all_available(&[Capability::Namespaces]) {
        return;
    }
    let options = Network::namespaces()
        .and_then(|network| Ok(ClusterOptions { network, shards: 12, ..ClusterOptions::new(3)? }));
    with_cluster(options, |cluster| {
        cluster.cli(&["settings", "set", "flap_limit=0"])?;
        cluster.deploy("counter", "w", &[])?;
        cluster.deploy("web-stream", "files", &["--key-from=header:x-key", "--stream"])?;
        for directions in [0..2, 0..1, 1..2] {
            cluster.wait_for_members(3, WAIT_TIMEOUT)?;
            cluster.wait_until_settled(WAIT_TIMEOUT)?;
            let (leader, network) = (cluster.leader()?, cluster.network().as_namespaces()?);
            let [first, second] = [1, 2].map(|end| (leader + end) % 3);
            network.cut(&Cut::between(first, second)[directions])?;
            let cut_at = std::time::Instant::now();
            cluster.wait("all keys to be served", WAIT_TIMEOUT, |cluster| {
                ensure!(write_all(cluster)? == cluster.size(), "a node is not ready");
                Ok(())
            })?;
            println!("all keys were written {:?} after the cut", cut_at.elapsed());
            // Commands that need a shard's owner work through each node too.
            for url in &cluster.urls() {
                cluster.cli(&["timers", "w", "--server", url])?;
                let directory = tempfile::tempdir_in(cluster.directory())?;
                cluster.cli(&["backup", &directory.path().to_string_lossy(), "--server", url])?;
                cluster.deploy(
                    "counter",
                    "w",
                    &["--server", url, &format!("--config=at={cut_at:?}{url}")],
                )?;
            }
            ensure!(network.heal()? > 0, "no packet was dropped");
        }
        Ok(())
    });
}
