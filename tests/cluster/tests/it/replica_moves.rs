//! Replica moves: changing the replica count, spreading over zones and replacing lost nodes, under load and
//! across crashes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardloom_api::shards::Shard;
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::load::{CounterLoad, LoadReport};

/// Timeout for all replicas to reach their planned nodes.
const MOVE_TIMEOUT: Duration = Duration::from_secs(120);
/// Timeout for a node to rejoin.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(60);
/// A small shard count, since every node holds a share of all shards.
const SHARDS: u32 = 16;
/// Number of concurrent clients.
const CLIENTS: usize = 4;
/// Number of values in the large shard.
const LARGE_VALUES: usize = 400;
const LARGE_VALUE_BYTES: usize = 48 << 10;

fn settings(cluster: &Cluster) -> Result<BTreeMap<String, String>> {
    let list: Vec<Value> = serde_json::from_str(&cluster.cli(&["settings", "--json"])?)?;
    let text = |row: &Value, field: &str| row[field].as_str().unwrap_or_default().to_owned();
    Ok(list.iter().map(|row| (text(row, "name"), text(row, "text"))).collect())
}

/// Waits until every shard satisfies `predicate` and no move is in progress.
fn wait_for_replicas(
    cluster: &mut Cluster,
    description: &str,
    predicate: impl Fn(&Shard) -> bool,
) -> Result<()> {
    cluster.wait(description, MOVE_TIMEOUT, |cluster| {
        let shards = cluster.shards(cluster.first_running()?)?;
        let misfit = shards.iter().find(|shard| !predicate(shard));
        ensure!(misfit.is_none(), "shard {misfit:?}");
        Ok(())
    })?;
    cluster.wait_until_settled(MOVE_TIMEOUT)
}

fn under_load(
    cluster: &mut Cluster,
    name: &str,
    nodes: &[usize],
    action: impl FnOnce(&mut Cluster) -> Result<()>,
) -> Result<LoadReport> {
    let nodes = nodes.iter().map(|node| cluster.url(*node, "")).collect();
    let load = CounterLoad::new("counter", nodes, CLIENTS, name);
    let ((), report) = load.run_during(|| action(cluster))?;
    println!(
        "{name}: {} calls, {} of them writes, slowest {:.3?}",
        report.calls, report.writes, report.slowest
    );
    ensure!(report.writes > 0, "nothing was written");
    report.verify()?;
    Ok(report)
}

#[test]
fn replica_count_changes_without_losing_calls() {
    let options = ClusterOptions::new(5).map(|options| ClusterOptions { shards: SHARDS, ..options });
    with_cluster(options, |cluster| {
        cluster.deploy("counter", "counter", &[])?;
        ensure!(settings(cluster)?["replicas"] == "3");
        under_load(cluster, "resized", &[0, 1, 2, 3, 4], |cluster| {
            for replicas in [5, 1, 3] {
                cluster.cli(&["settings", "set", &format!("replicas={replicas}"), "moves_in_flight=4"])?;
                wait_for_replicas(cluster, "the new replica count", |shard| {
                    shard.replicas.len() == replicas
                })?;
            }
            Ok(())
        })?;
        ensure!(settings(cluster)?["moves_in_flight"] == "4");
        let rejection = cluster.cli(&["settings", "set", "replicas=4", "move_rate=fast"]);
        let rejection = rejection.err().context("an unknown setting was accepted")?.to_string();
        ensure!(rejection.contains("32MiB/s"), "{rejection}");
        ensure!(settings(cluster)?["replicas"] == "3", "the rejected change was partly applied");
        Ok(())
    });
}

#[test]
fn replicas_follow_zone_changes() {
    let zone_flags = |zone: &str| ["--zone".to_owned(), zone.to_owned()];
    let first = ClusterOptions::new(1).map(|options| ClusterOptions {
        shards: SHARDS,
        replicas: 2,
        bootstrap_flags: zone_flags("a").into(),
        ..options
    });
    with_cluster(first, |cluster| {
        for zone in ["a", "b", "b"] {
            let token = cluster.create_token()?;
            let flags = [cluster.join_flags(&token)?.as_slice(), &zone_flags(zone)].concat();
            cluster.add(&flags)?;
        }
        cluster.wait_for_members(4, REJOIN_TIMEOUT)?;
        let mut zones = BTreeMap::new();
        for (index, zone) in ["a", "a", "b", "b"].into_iter().enumerate() {
            zones.insert(cluster.id_of(index)?, zone);
        }
        let spread = |zones: &BTreeMap<String, &'static str>, shard: &Shard| {
            shard.replicas.iter().filter_map(|node| zones.get(node).copied()).collect::<BTreeSet<_>>().len()
        };
        wait_for_replicas(cluster, "replicas in both zones", |shard| {
            shard.replicas.len() == 2 && spread(&zones, shard) == 2
        })?;

        cluster.cli(&["settings", "set", "replicas=5"])?;
        let status = cluster.cli(&["status"])?;
        ensure!(status.contains("5 replicas configured, 4 possible"), "{status}");
        cluster.cli(&["settings", "set", "replicas=3"])?;
        wait_for_replicas(cluster, "three replicas", |shard| shard.replicas.len() == 3)?;

        let moved_id = cluster.id_of(3)?;
        cluster.terminate(3)?;
        cluster.node_mut(3).start(&zone_flags("c"))?;
        zones.insert(moved_id, "c");
        cluster.wait_for_members(4, REJOIN_TIMEOUT)?;
        wait_for_replicas(cluster, "replicas in all three zones", |shard| spread(&zones, shard) == 3)
    });
}

#[test]
fn lost_node_is_replaced_then_rejoins() {
    let options = ClusterOptions::new(4).map(|options| ClusterOptions { shards: SHARDS, ..options });
    with_cluster(options, |cluster| {
        cluster.deploy("counter", "counter", &[])?;
        cluster.cli(&["settings", "set", "replica_grace=3s"])?;
        let lost_id = cluster.id_of(3)?;
        let has_lost_replica = |shard: &Shard| shard.replicas.contains(&lost_id);
        ensure!(cluster.shards(0)?.iter().any(has_lost_replica), "the node holds no replicas");
        under_load(cluster, "replaced", &[0, 1, 2], |cluster| {
            cluster.kill(3)?;
            wait_for_replicas(cluster, "three replicas on three nodes", |shard| {
                !has_lost_replica(shard) && shard.replicas.len() == 3
            })?;
            cluster.restart(3)?;
            cluster.wait_for_members(4, REJOIN_TIMEOUT)?;
            cluster.wait("replicas on the restarted node", MOVE_TIMEOUT, |cluster| {
                ensure!(cluster.shards(0)?.iter().any(has_lost_replica), "the node holds no replicas yet");
                Ok(())
            })?;
            cluster.wait_until_settled(MOVE_TIMEOUT)
        })?;
        Ok(())
    });
}

/// Returns a value that is unique to the key and round.
fn value(key: usize, round: usize) -> Vec<u8> {
    let mut bytes = format!("{key}:{round}:").into_bytes();
    bytes.resize(LARGE_VALUE_BYTES, b'x');
    bytes
}

fn large_key(key: usize) -> String {
    format!("large:{key}")
}

fn fill(cluster: &Cluster, ingress: usize, round: usize) -> Result<u32> {
    let mut shard = None;
    for key in 0..LARGE_VALUES {
        let reply = cluster.call(ingress, "kv", &large_key(key), "put", &value(key, round))?.ensure_ok()?;
        shard = reply.owner_and_epoch().map(|stamp| stamp.shard);
    }
    shard.context("no reply has an owner stamp")
}

fn verify(cluster: &Cluster, ingress: usize, round: usize) -> Result<()> {
    for key in 0..LARGE_VALUES {
        let reply = cluster.call(ingress, "kv", &large_key(key), "get", b"")?.ensure_ok()?;
        ensure!(reply.body == value(key, round), "key {key} has the wrong value");
    }
    Ok(())
}

/// Waits until the shard's move has sent some but less than half of its state, and returns the move.
fn wait_for_partial_move(cluster: &Cluster, ingress: usize, shard: u32) -> Result<Value> {
    cluster.wait("a move to be partly done", MOVE_TIMEOUT, |cluster| {
        let moves: Value = cluster.admin(ingress, "GET", "/v1/moves").send()?.ensure_ok()?.json()?;
        let list = moves["list"].as_array().context("no list")?;
        let entry = list.iter().find(|entry| entry["shard"] == shard).context("the shard is not moving")?;
        let bytes = |field: &str| entry[field].as_u64().unwrap_or_default();
        let (sent_bytes, total) = (bytes("sent_bytes"), bytes("whole_bytes"));
        ensure!(sent_bytes > 0 && sent_bytes < total / 2, "{sent_bytes} of {total} bytes");
        Ok(entry.clone())
    })
}

/// Waits until the shard's move is aborted because its target is unreachable.
fn wait_for_aborted_move(cluster: &Cluster, ingress: usize, shard: u32) -> Result<()> {
    cluster.wait("the move to the dead node to end", MOVE_TIMEOUT, |cluster| {
        let moves: Value = cluster.admin(ingress, "GET", "/v1/moves").send()?.ensure_ok()?.json()?;
        let list = moves["list"].as_array().context("no list")?;
        ensure!(list.iter().all(|entry| entry["shard"] != shard), "{moves}");
        Ok(())
    })
}

#[test]
fn join_shows_its_total_progress() {
    const VALUES: usize = 128;
    let options = ClusterOptions::new(1).map(|options| ClusterOptions { shards: SHARDS, ..options });
    with_cluster(options, |cluster| {
        cluster.deploy("kv", "kv", &[])?;
        for key in 0..VALUES {
            cluster.call(0, "kv", &large_key(key), "put", &value(key, 0))?.ensure_ok()?;
        }
        let stored_bytes = (VALUES * LARGE_VALUE_BYTES) as u64;
        // Entries that are still in the log are replicated at full speed.
        cluster.wait("the logs to be purged", MOVE_TIMEOUT, |cluster| {
            let log_bytes: u64 = cluster.metric(0, "shardloom_wal_live_bytes")?;
            ensure!(log_bytes < stored_bytes / 4, "the log has {log_bytes} bytes");
            Ok(())
        })?;
        // The join cannot finish at this rate before the test has seen it.
        cluster.cli(&["settings", "set", "move_rate=64KiB/s", "moves_in_flight=1"])?;
        // A new leader collects the shards' sizes at once.
        cluster.terminate(0)?;
        cluster.restart(0)?;
        cluster.wait_until_served(REJOIN_TIMEOUT)?;
        let joiner = cluster.join()?;
        cluster.wait("the totals on a node that is not the leader", MOVE_TIMEOUT, |cluster| {
            let moves = cluster.status(joiner)?.moves;
            let progress = moves.progress.as_ref().context("no progress")?;
            let total = progress.bytes_copied + progress.bytes_left;
            ensure!((stored_bytes..stored_bytes * 11 / 10).contains(&total), "{progress:?}");
            ensure!(progress.bytes_left > 2 * moves.bytes_to_go && progress.shards_left > 1, "{moves:?}");
            ensure!(progress.bytes_copied > 0 && progress.seconds_left.is_some(), "{progress:?}");
            let status = cluster.cli(&["status"])?;
            ensure!(status.contains("\ncopying ") && status.contains("ETA"), "{status}");
            let metrics = cluster.admin(0, "GET", "/metrics").send()?.ensure_ok()?.text();
            let backlog =
                metrics.lines().find_map(|line| line.strip_prefix("shardloom_moves_backlog_bytes "));
            ensure!(backlog.is_some_and(|bytes| bytes != "0"), "{backlog:?}");
            Ok(())
        })
    });
}

#[test]
fn large_move_survives_either_side_crashing() {
    let options = ClusterOptions::new(4).map(|options| ClusterOptions { shards: 4, ..options });
    with_cluster(options, |cluster| {
        let function = shardloom_harness::artefacts::guest("by-tenant")?.display().to_string();
        cluster.deploy("kv", "kv", &["--shard-function", &function])?;
        cluster.deploy("counter", "counter", &[])?;
        let shard = fill(cluster, 0, 1)?;
        cluster.cli(&["settings", "set", "move_rate=2MiB/s"])?;
        let owner = cluster.shards(0)?[shard as usize].owner.clone().context("no owner")?;
        let non_owners: Vec<usize> =
            (0..4).filter(|index| cluster.id_of(*index).is_ok_and(|id| id != owner)).collect();
        // The target of the move is the one node without a replica.
        let holders = cluster.shards(0)?[shard as usize].replicas.clone();
        let target = non_owners
            .iter()
            .copied()
            .find(|index| cluster.id_of(*index).is_ok_and(|id| !holders.contains(&id)));
        let (target, source) = (target.context("every node holds the shard")?, cluster.index_of(&owner)?);
        let safe: Vec<usize> = non_owners.iter().copied().filter(|index| *index != target).collect();
        under_load(cluster, "moved", &safe, |cluster| {
            cluster.cli(&["node", "drain", &owner, "--wait", "0"])?;
            let first = wait_for_partial_move(cluster, safe[0], shard)?;
            println!("before the target is killed: {first}");
            let status = cluster.cli(&["status"])?;
            ensure!(status.contains("MOVING SHARD"), "{status}");
            cluster.kill(target)?;
            wait_for_aborted_move(cluster, safe[0], shard)?;
            cluster.restart(target)?;
            println!("after it is back: {}", wait_for_partial_move(cluster, safe[0], shard)?);
            cluster.kill(source)?;
            cluster.wait_until_served(REJOIN_TIMEOUT)?;
            verify(cluster, safe[0], 1)?;
            cluster.restart(source)?;
            cluster.wait_for_members(3, REJOIN_TIMEOUT)?;
            cluster.cli(&["settings", "set", "move_rate=64MiB/s"])?;
            wait_for_replicas(cluster, "the drained node to hold no replicas", |shard| {
                shard.replicas.len() == 3 && !shard.replicas.contains(&owner)
            })
        })?;
        let metrics = cluster.admin(cluster.leader()?, "GET", "/metrics").send()?.ensure_ok()?.text();
        // A leader counts only its own moves. One that was elected after the source died did not see the
        // drain.
        let reasons = ["node-drains", "node-lost", "too-few-replicas"];
        let counts = reasons.map(|reason| {
            let done_metric = format!("shardloom_moves_total{{outcome=\"done\",reason=\"{reason}\"}} ");
            metrics.lines().find_map(|line| line.strip_prefix(&done_metric))
        });
        ensure!(counts.iter().flatten().any(|count| *count != "0"), "no move was counted: {metrics}");
        verify(cluster, target, 1)?;
        fill(cluster, target, 2)?;
        verify(cluster, safe[0], 2)
    });
}
