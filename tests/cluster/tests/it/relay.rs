//! Two nodes that cannot reach each other, although both can reach the leader.

use std::time::Duration;

use anyhow::ensure;
use shardloom_harness::ClusterOptions;
use shardloom_harness::capability::Capability;
use shardloom_harness::cluster::with_cluster;
use shardloom_harness::namespaces::Cut;
use shardloom_harness::network::Network;

use crate::upgrades::wait_for_latest_format_level;

/// Timeout for any step on a loaded machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

#[test]
fn calls_relay_around_partition() {
    if !Capability::all_available(&[Capability::Namespaces]) {
        return;
    }
    let options = Network::namespaces()
        .and_then(|network| Ok(ClusterOptions { network, shards: 12, ..ClusterOptions::new(3)? }));
    with_cluster(options, |cluster| {
        wait_for_latest_format_level(cluster)?;
        cluster.deploy("counter", "w", &[])?;
        let leader = cluster.leader()?;
        let (ingress, owner) = ((leader + 1) % 3, (leader + 2) % 3);
        let owner_id = cluster.id_of(owner)?;
        let add = |key: usize| cluster.call(ingress, "w", &format!("key-{key}"), "add", b"1")?.ensure_ok();
        let is_on_owner =
            |key: &usize| add(*key).is_ok_and(|reply| reply.header("shardloom-node") == owner_id);
        let keys: Vec<usize> = (0..60).filter(is_on_owner).collect();
        ensure!(keys.len() > 1, "the owner has {keys:?}");

        cluster.network().as_namespaces()?.cut(&Cut::between(ingress, owner))?;
        cluster.wait("a call to succeed", WAIT_TIMEOUT, |_| add(keys[0]))?;
        for key in &keys[1..] {
            let reply = add(*key)?;
            ensure!(reply.text() == "2" && reply.header("shardloom-node") == owner_id, "{reply:?}");
        }
        Ok(())
    });
}
