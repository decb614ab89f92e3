//! Malformed traffic on a node's ports.

use std::time::Duration;

use anyhow::ensure;
use shardloom_api::nodes::NodeState;
use shardloom_harness::cluster::with_cluster;
use shardloom_harness::{ClusterOptions, raw};

#[test]
fn garbage_on_every_port_is_harmless() {
    with_cluster(ClusterOptions::new(2), |cluster| {
        cluster.deploy("word-count", "words", &[])?;
        for index in 0..2 {
            let addresses = cluster.node(index).addresses;
            raw::send_noise(addresses.peer, 2_000)?;
            raw::send_noise(addresses.gossip, 2_000)?;
            for bytes in
                [b"\x16\x03\x01\x02\x00garbage".as_slice(), b"\0\0\0\0", b"GET\r\n\r\n", &[0xFF; 4096]]
            {
                raw::send(addresses.http, bytes, 0, Duration::from_secs(2))?;
            }
        }
        for index in 0..2 {
            cluster.node_mut(index).check_alive()?;
            cluster.call(index, "words", "key", "", b"")?.ensure_ok()?;
        }
        ensure!(
            cluster.status(0)?.nodes.iter().all(|node| node.state == NodeState::Live),
            "a node is not live"
        );
        Ok(())
    });
}
