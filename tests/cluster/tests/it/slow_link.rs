//! The Raft log is replicated over links on which an entry takes longer than a heartbeat interval.

use anyhow::ensure;
use serde_json::json;
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{READY_TIMEOUT, with_cluster};
use shardloom_harness::relay::Relay;

/// At this rate the entry below takes about five heartbeat intervals.
const BYTES_PER_SECOND: u64 = 3 << 20;

#[test]
fn slow_follower_replicates_large_entry() {
    with_cluster(ClusterOptions::new(3).map(|options| ClusterOptions { shards: 4, ..options }), |cluster| {
        cluster.deploy("counter", "early", &[])?;
        let follower = (cluster.leader()? + 1) % 3;
        let relay = Relay::install(cluster, follower)?;
        cluster.wait_until_settled(READY_TIMEOUT)?;
        relay.throttle(BYTES_PER_SECOND);

        // The request is rejected only when its entry is applied, so all of it is replicated.
        let names: Vec<String> = (0..1_500).map(|number| format!("{number:01000}")).collect();
        let request = cluster.admin(cluster.leader()?, "POST", "/v1/workloads/early/secrets");
        let reply = request.json(&json!({ "remove": names })).send()?;
        ensure!(reply.status == 409, "{}", reply.text());

        cluster.cli(&["undeploy", "early"])?;
        cluster.wait("the follower to apply the undeploy", READY_TIMEOUT, |cluster| {
            let workloads = cluster.admin(follower, "GET", "/v1/workloads").send()?.ensure_ok()?.text();
            ensure!(!workloads.contains("early"), "{workloads}");
            Ok(())
        })
    });
}
