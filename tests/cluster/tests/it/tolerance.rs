//! The fault tolerance that `status` reports, checked by failing real processes.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use shardloom_api::nodes::Node;
use shardloom_api::status::{Health, Status};
use shardloom_api::tolerance::FaultTolerance;
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, with_cluster};

/// The deadline of each wait, generous for a loaded machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(90);
const SHARDS: u32 = 8;
/// Enough keys to reach every shard.
const KEYS: usize = 48;

fn options(nodes: usize) -> Result<ClusterOptions> {
    Ok(ClusterOptions { shards: SHARDS, ..ClusterOptions::new(nodes)? })
}

fn zone_flags(zone: &str) -> Vec<String> {
    vec!["--zone".to_owned(), zone.to_owned()]
}

fn join_zone(cluster: &mut Cluster, zone: &str) -> Result<usize> {
    let flags = [cluster.join_flags(&cluster.create_token()?)?, zone_flags(zone)].concat();
    let index = cluster.add(&flags)?;
    cluster.wait_for_members(index + 1, WAIT_TIMEOUT)?;
    Ok(index)
}

/// Waits until the status at node `ingress` satisfies `condition`.
fn wait_for_status(
    cluster: &mut Cluster,
    ingress: usize,
    description: &str,
    condition: impl Fn(&Status, &FaultTolerance) -> bool,
) -> Result<Status> {
    cluster.wait(description, WAIT_TIMEOUT, |cluster| {
        let status = cluster.status(ingress)?;
        let tolerance = status.fault_tolerance.as_ref().context("no fault tolerance is reported")?;
        ensure!(condition(&status, tolerance), "{status:?}");
        Ok(status)
    })
}

fn has_warning(status: &Status, text: &str) -> bool {
    status.warnings.iter().any(|warning| warning.contains(text))
}

fn member<'a>(status: &'a Status, id: &str) -> &'a Node {
    status.nodes.iter().find(|node| node.id == id).expect("the node is a member")
}

fn write_all_keys(cluster: &mut Cluster, ingress: usize) -> Result<()> {
    (0..KEYS).try_for_each(|key| {
        cluster.wait("a write", WAIT_TIMEOUT, |cluster| {
            cluster.call(ingress, "counter", &key.to_string(), "add", b"1")?.ensure_ok().map(drop)
        })
    })
}

#[test]
fn survives_zone_loss_after_joins_and_drain() {
    with_cluster(
        options(1).map(|options| ClusterOptions { bootstrap_flags: zone_flags("a"), ..options }),
        |cluster| {
            cluster.deploy("counter", "counter", &[])?;
            let second = join_zone(cluster, "a")?;
            let in_b = join_zone(cluster, "b")?;
            wait_for_status(cluster, in_b, "a warning about zone a", |status, tolerance| {
                tolerance.node_failures == 1
                    && tolerance.critical_zones == ["a"]
                    && has_warning(status, "the loss of zone a would stop the cluster")
            })?;
            cluster.wait("the metrics", WAIT_TIMEOUT, |cluster| {
                let text = cluster.admin(in_b, "GET", "/metrics").send()?.ensure_ok()?.text();
                for line in ["shardloom_critical_zones 1\n", "shardloom_node_failures_tolerated 1\n"] {
                    ensure!(text.contains(line), "{line} is missing");
                }
                Ok(())
            })?;

            let third = join_zone(cluster, "a")?;
            let in_c = join_zone(cluster, "c")?;
            cluster.cli(&["node", "drain", &cluster.id_of(second)?, "--wait", "90"])?;
            let id = cluster.id_of(in_c)?;
            wait_for_status(cluster, in_b, "no critical zone", |status, tolerance| {
                let warning = member(status, &id).removal_warning.as_deref().unwrap_or_default();
                tolerance.critical_zones.is_empty()
                    && !has_warning(status, "zone")
                    && warning.contains("the loss of zone a")
            })?;
            [0, second, third].into_iter().try_for_each(|index| cluster.kill(index))?;
            write_all_keys(cluster, in_b)
        },
    );
}

#[test]
fn missing_replicas_count_until_replaced() {
    with_cluster(options(5), |cluster| {
        cluster.deploy("counter", "counter", &[])?;
        let leader = cluster.leader()?;
        let (first, second) = ((leader + 1) % 5, (leader + 2) % 5);
        let id = cluster.id_of(first)?;
        cluster.kill(first)?;
        wait_for_status(cluster, leader, "shards at risk", |status, tolerance| {
            status.health == Health::Degraded
                && tolerance.node_failures == 0
                && tolerance.shards_at_risk == member(status, &id).shards_held as usize
                && has_warning(status, "no spare replica")
        })?;
        cluster.join()?;
        wait_for_status(cluster, leader, "the repair", |status, tolerance| {
            tolerance.node_failures == 1 && has_warning(status, "can survive one more failure")
        })?;
        cluster.kill(second)?;
        write_all_keys(cluster, leader)
    });
}
