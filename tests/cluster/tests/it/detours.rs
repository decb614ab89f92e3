//! Two nodes that do not reach each other, though both reach the leader.

use std::time::Duration;

use anyhow::ensure;
use shardloom_harness::Options;
use shardloom_harness::cluster::check;
use shardloom_harness::means::Means;
use shardloom_harness::namespaces::Cut;
use shardloom_harness::network::Network;

use crate::upgrading::wait_for_newest_level;

/// How long things may take on a machine that does much else.
const SOON: Duration = Duration::from_secs(120);

#[test]
fn calls_for_an_owner_that_a_node_does_not_reach_go_by_a_third_one() {
    if !Means::offered(&[Means::Namespaces]) {
        return;
    }
    let options =
        Network::namespaces().and_then(|network| Ok(Options { network, shards: 12, ..Options::of(3)? }));
    check(options, |cluster| {
        wait_for_newest_level(cluster)?;
        cluster.deploy("counter", "w", &[])?;
        let leader = cluster.leader()?;
        let (taker, owner) = ((leader + 1) % 3, (leader + 2) % 3);
        let owner_id = cluster.id_of(owner)?;
        let add = |key: usize| cluster.call(taker, "w", &format!("key-{key}"), "add", b"1")?.good();
        let is_owners = |key: &usize| add(*key).is_ok_and(|reply| reply.header("shardloom-node") == owner_id);
        let keys: Vec<usize> = (0..60).filter(is_owners).collect();
        ensure!(keys.len() > 1, "the owner has {keys:?}");

        cluster.network().wires()?.cut(&Cut::between(taker, owner))?;
        cluster.wait("a call to get through", SOON, |_| add(keys[0]))?;
        for key in &keys[1..] {
            let reply = add(*key)?;
            ensure!(reply.text() == "2" && reply.header("shardloom-node") == owner_id, "{reply:?}");
        }
        Ok(())
    });
}
