//! Valid and invalid requests, sent through any node.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use shardloom_api::nodes::NodeState;
use shardloom_api::shards::Shard;
use shardloom_harness::cluster::with_cluster;
use shardloom_harness::http::call_path;
use shardloom_harness::{ClusterOptions, EpochChecker, raw};

/// Timeout for a rejection that should be immediate.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(20);
const GIGABYTE: u64 = 1_000_000_000;
/// Maximum bytes that may be sent before the rejection is read: the capacity of the buffers along the path.
const UNREAD_MAX: u64 = 64 * 1024 * 1024;

#[test]
fn calls_run_only_on_owner() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        cluster.deploy("word-count", "words", &[])?;
        let owners: BTreeMap<u32, String> = cluster
            .shards(0)?
            .into_iter()
            .map(|Shard { shard, owner, .. }| Ok((shard, owner.context("no owner")?)))
            .collect::<Result<_>>()?;
        let mut witness = EpochChecker::default();
        for round in 1..=3_u32 {
            for key in 0..60 {
                let key = format!("key-{key}");
                let ingress = (round as usize + key.len()) % 3;
                let reply = cluster.call(ingress, "words", &key, "", b"")?.ensure_ok()?;
                witness.record(&reply)?;
                ensure!(reply.text().trim() == round.to_string(), "{key}, round {round}: {}", reply.text());
                let stamp = reply.owner_and_epoch().context("the reply has no owner stamp")?;
                ensure!(owners.get(&stamp.shard) == Some(&stamp.node), "{stamp:?} is not the owner");
                ensure!(!reply.header("shardloom-workload-version").is_empty(), "no version in the reply");
            }
        }
        witness.verify()
    });
}

#[test]
fn accepts_any_utf8_key() {
    with_cluster(ClusterOptions::new(2), |cluster| {
        cluster.deploy("word-count", "words", &[])?;
        for key in ["a/b/c", "..", ".", "süß 蟹", "a?b=c#d", "100%", " ", "%2e%2e", "+"] {
            for entry_node in 0..2 {
                let reply = cluster.call(entry_node, "words", key, "add", b"1")?.ensure_ok().context(key)?;
                ensure!(reply.text().trim() == (entry_node + 1).to_string(), "{key:?}: {}", reply.text());
            }
        }
        let reply = cluster.request(0, "POST", "/v1/call/words/%FF%FE").send()?;
        ensure!(reply.status == 400 && reply.code() == "bad-request", "{}: {}", reply.status, reply.text());
        Ok(())
    });
}

#[test]
fn invalid_requests_are_rejected_with_reason() {
    with_cluster(ClusterOptions::new(2), |cluster| {
        cluster.deploy("word-count", "words", &[])?;
        for (method, path, status, code) in [
            ("POST", "/v1/call/nobody/key", 404, "unknown-workload"),
            ("GET", "/v1/nothing/here", 404, "unknown-route"),
            ("DELETE", "/v1/call/words/key", 405, "method-not-allowed"),
        ] {
            let reply = cluster.admin(1, method, path).send()?;
            ensure!(
                reply.status == status && reply.code() == code,
                "{path}: {} {}",
                reply.status,
                reply.text()
            );
            ensure!(reply.header("content-type").starts_with("application/problem+json"), "{path}");
        }
        for (method, body, status) in [("add", "x", 400), ("no-such-method", "", 400)] {
            let reply = cluster.call(0, "words", "key", method, body.as_bytes())?;
            ensure!(reply.status == status, "{method} {body}: {} {}", reply.status, reply.text());
        }
        // A 100 KB request line. Either the HTTP parser or the router must reject it, and the node must
        // survive.
        let head =
            format!("POST {} HTTP/1.1\r\nhost: x\r\n\r\n", call_path("words", &"k".repeat(100 * 1024), ""));
        let reply = raw::send(cluster.node(0).addresses.http, head.as_bytes(), 0, REJECTION_TIMEOUT)?;
        ensure!(matches!(reply.status, Some(413 | 414 | 431)), "a key of 100 KB: {reply:?}");
        let reply = cluster.call(0, "words", &"k".repeat(5 * 1024), "", b"")?;
        ensure!(reply.code() == "too-large", "a key of 5 KB: {} {}", reply.status, reply.text());
        cluster.call(1, "words", "key", "", b"")?.ensure_ok()?;
        Ok(())
    });
}

#[test]
fn huge_body_is_rejected_unread() {
    with_cluster(ClusterOptions::new(2), |cluster| {
        cluster.deploy("word-count", "words", &[])?;
        let path = call_path("words", "key", "add");
        let address = cluster.node(0).addresses.http;
        let head = format!("POST {path} HTTP/1.1\r\nhost: x\r\n");
        let with_length = format!("{head}content-length: {GIGABYTE}\r\n\r\n");
        let reply = raw::send(address, with_length.as_bytes(), GIGABYTE, REJECTION_TIMEOUT)?;
        ensure!(reply.status == Some(413), "{reply:?}");
        ensure!(reply.body_bytes_sent < UNREAD_MAX, "the node accepted {} bytes", reply.body_bytes_sent);

        // A chunked body has no declared length, so it is rejected once it exceeds the limit.
        let chunked_head = format!("{head}transfer-encoding: chunked\r\n\r\n40000000\r\n");
        let reply = raw::send(address, chunked_head.as_bytes(), GIGABYTE, REJECTION_TIMEOUT)?;
        ensure!(reply.body_bytes_sent < UNREAD_MAX, "the node accepted {} bytes", reply.body_bytes_sent);
        ensure!(matches!(reply.status, Some(413) | None), "{reply:?}");
        cluster.call(0, "words", "key", "", b"")?.ensure_ok()?;
        Ok(())
    });
}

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
