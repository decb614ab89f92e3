//! Routine changes to nodes, and small mistakes in them, do no harm.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardloom_harness::clients::{run_clients_during, wait_for_more_calls};
use shardloom_harness::cluster::{READY_TIMEOUT, with_cluster};
use shardloom_harness::{ClusterOptions, tool};

fn options(nodes: usize) -> Result<ClusterOptions> {
    Ok(ClusterOptions { shards: 4, ..ClusterOptions::new(nodes)? })
}

#[test]
fn node_survives_sighup_and_reports_an_event_index_from_the_future() {
    with_cluster(options(1), |cluster| {
        tool::run("sh", &["-c", &format!("kill -HUP {}", cluster.node(0).pid().context("no process")?)])?;
        let events = cluster.admin(0, "GET", "/v1/events?since=999999&follow=false").send()?.text();
        ensure!(events.contains("event: gap"), "{events}");
        cluster.node_mut(0).check_alive()
    });
}

#[test]
fn removed_node_rejects_no_valid_token() {
    with_cluster(options(2), |cluster| {
        cluster.deploy("counter", "w", &["--callers", "token"])?;
        let traffic: Value = cluster.admin(0, "GET", "/v1/traffic").send()?.json()?;
        ensure!(traffic["not_counted_on"].as_array().is_none_or(Vec::is_empty), "{traffic}");
        let id = cluster.id_of(1)?;
        cluster.cli(&["node", "drain", &id])?;
        let calls = AtomicU64::new(0);
        // Each client runs until the node exits.
        let client = |path, _: &AtomicBool| {
            while let Ok(reply) = cluster.admin(1, "POST", path).body("1").send() {
                ensure!(reply.status < 300 || reply.status > 500, "{}", reply.text());
                calls.fetch_add(1, Ordering::Relaxed);
            }
            Ok(())
        };
        run_clients_during(["/v1/call/w/a?method=add", "/v1/send/w/b?method=add"], client, || {
            wait_for_more_calls(&calls, 10, READY_TIMEOUT)?;
            cluster.cli(&["node", "remove", &id])
        })
        .map(drop)
    });
}

#[test]
fn node_without_a_zone_takes_no_replica_from_the_zones() {
    let zone = |name: &str| vec![format!("--zone={name}")];
    with_cluster(
        options(1).map(|options| ClusterOptions { replicas: 2, bootstrap_flags: zone("a"), ..options }),
        |cluster| {
            for (members, flags) in [(2, zone("b")), (3, Vec::new())] {
                cluster.add(&[cluster.join_flags(&cluster.create_token()?)?, flags].concat())?;
                cluster.wait("the node to join", READY_TIMEOUT, |cluster| {
                    ensure!(cluster.status(members - 1)?.nodes.len() == members);
                    Ok(())
                })?;
                cluster.wait_until_settled(READY_TIMEOUT)?;
            }
            let status = cluster.status(0)?;
            ensure!(
                status.nodes.iter().all(|node| node.zone.is_empty() == (node.shards_held == 0)),
                "{status:?}"
            );
            ensure!(status.warnings.iter().any(|text| text.contains("restart it with --zone")));
            Ok(())
        },
    );
}
