//! Rolling upgrades under load. Builds with two format levels run side by side, and the newer formats are
//! written once all nodes can read them.

mod mixed_raft;
mod steady_load;
mod stored_state;

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use shardloom_harness::clients::run_clients;
use shardloom_harness::cluster::{Cluster, EXIT_TIMEOUT, with_cluster};
use shardloom_harness::durable_calls::DurableCallLoad;
use shardloom_harness::{ClusterOptions, artefacts, tool};

use steady_load::under_load;

/// The time allowed for a restart or a format upgrade on a busy machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of calls to wait for between two steps.
const CALLS_BETWEEN: u64 = 200;
/// The highest format level that the older build reads.
const OLDER: u64 = artefacts::RELEASED_LEVEL;
/// The highest format level that this build reads.
const NEWEST: u64 = artefacts::NEWEST_LEVEL;
/// The version of this build.
const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The exit code of a build that is too old (`EX_PROTOCOL`).
const EXIT_NEWER_BUILD: i32 = 76;
/// More than enough entries for every node to snapshot the control log.
const SNAPSHOT_ENTRIES: usize = 2_200;
/// The number of threads that write those entries.
const WRITERS: usize = 8;

/// Returns the options for a cluster of the older build.
fn older_options(nodes: usize) -> Result<ClusterOptions> {
    Ok(ClusterOptions { binary: Some(artefacts::released_binary()?), ..ClusterOptions::new(nodes)? })
}

fn deploy(cluster: &Cluster, word: &str) -> Result<()> {
    cluster.deploy("counter", "w", &["--config", &format!("word={word}")])
}

fn urls(cluster: &Cluster) -> Vec<String> {
    (0..cluster.size()).map(|node| cluster.url(node, "")).collect()
}

/// Starts a stopped node with the newer binary, and waits until it has rejoined.
fn start_newer(cluster: &mut Cluster, node: usize) -> Result<()> {
    cluster.node_mut(node).binary = None;
    restart_and_wait(cluster, node)
}

fn restart_and_wait(cluster: &mut Cluster, node: usize) -> Result<()> {
    cluster.restart(node)?;
    cluster.wait_for_members(cluster.size(), WAIT_TIMEOUT)?;
    cluster.wait_until_served(WAIT_TIMEOUT)
}

/// Returns the `formats` field of the status of a node that runs the newer build.
fn formats(cluster: &Cluster, node: usize) -> Result<Value> {
    let status: Value = cluster.admin(node, "GET", "/v1/status").send()?.ensure_ok()?.json()?;
    Ok(status["formats"].clone())
}

/// Waits until `node` reports the older format level, and that the upgrade is waiting for exactly
/// `other_nodes`.
fn wait_for_blockers(cluster: &Cluster, node: usize, other_nodes: &[usize]) -> Result<()> {
    let mut names: Vec<String> =
        other_nodes.iter().map(|other| cluster.id_of(*other)).collect::<Result<_>>()?;
    names.sort();
    let output = tool::run(&artefacts::released_binary()?.to_string_lossy(), &["--version"])?;
    let version = output.split_whitespace().nth(1).context("the older build prints no version")?;
    let message = |name: &String| format!("node {name} supports formats up to level {OLDER} ({version})");
    let expected: Vec<String> = names.iter().map(message).collect();
    cluster.wait("the nodes that block the upgrade to be listed", WAIT_TIMEOUT, |cluster| {
        let formats = formats(cluster, node)?;
        ensure!(formats["level"] == OLDER && formats["readable"] == NEWEST, "{formats}");
        ensure!(
            formats["waits_for"] == serde_json::to_value(&expected)?,
            "got {formats}, expected {expected:?}"
        );
        Ok(())
    })
}

/// Waits until all nodes report `level`, which is the highest that they read.
fn wait_for_level(cluster: &Cluster, level: u64) -> Result<()> {
    cluster.wait("the newest format level", WAIT_TIMEOUT, |cluster| {
        for node in 0..cluster.size() {
            let formats = formats(cluster, node)?;
            ensure!(formats["level"] == level && formats["waits_for"] == json!([]), "{formats}");
        }
        Ok(())
    })
}

/// Waits until all nodes report this build's format level.
fn wait_for_latest_format_level(cluster: &Cluster) -> Result<()> {
    wait_for_level(cluster, NEWEST)
}

/// Returns the nodes in descending order of ID. Among voters with equally long logs, the highest ID succeeds
/// a leader, so either of the first two can be made the leader.
fn nodes_by_id(cluster: &Cluster) -> Result<Vec<usize>> {
    let ids = (0..cluster.size()).map(|node| Ok((cluster.id_of(node)?, node)));
    let mut ids = ids.collect::<Result<Vec<(String, usize)>>>()?;
    ids.sort();
    Ok(ids.into_iter().rev().map(|(_, node)| node).collect())
}

/// Forces step-downs until `node` is the leader.
fn make_leader(cluster: &Cluster, node: usize) -> Result<()> {
    cluster.wait("another leader", WAIT_TIMEOUT, |cluster| {
        if cluster.leader()? == node {
            return Ok(());
        }
        cluster.cli(&["step-down"])?;
        let leader = cluster.leader()?;
        ensure!(leader == node, "node {leader} is the leader");
        Ok(())
    })
}

/// Checks that a node of the older build exits with one of these codes, and logs its message.
fn expect_too_old(cluster: &mut Cluster, node: usize, outcomes: &[(i32, &str)]) -> Result<()> {
    let status = cluster.node_mut(node).wait_for_exit(EXIT_TIMEOUT)?;
    let log = cluster.node(node).log_tail();
    let outcome = outcomes.iter().find(|(code, _)| status.code() == Some(*code));
    let (_, message) = outcome.with_context(|| format!("the node exited with {status}\n{log}"))?;
    ensure!(log.contains(message), "the log does not contain {message:?}\n{log}");
    Ok(())
}

#[test]
fn large_messages_wait_for_the_last_node() {
    with_cluster(older_options(2), |cluster| {
        cluster.deploy("posted", "w", &["--state-scope", "object"])?;
        let body = "x".repeat(100_000);
        for node in 0..2 {
            cluster.terminate(node)?;
            start_newer(cluster, node)?;
            if node == 1 {
                wait_for_latest_format_level(cluster)?;
            }
            // Both builds own some of these keys.
            for key in 0..8 {
                let send = cluster.request(0, "POST", &format!("/v1/send/w/{key}?method=who"));
                let from_client = send.body(body.clone()).send()?;
                let from_handler =
                    cluster.call(0, "w", &key.to_string(), "send", format!("- a who {body}").as_bytes())?;
                let statuses = [from_client.status, from_handler.status];
                ensure!(statuses == [[413, 400], [202, 200]][node], "{statuses:?}: {}", from_handler.text());
            }
        }
        Ok(())
    });
}

#[test]
fn rolling_upgrade_fails_no_call() {
    with_cluster(older_options(3), |cluster| {
        wait_for_level(cluster, OLDER)?;
        deploy(cluster, "one")?;
        cluster.deploy("counter", "protected", &["--callers", "token"])?;
        cluster.cli(&["token", "create", "--role", "reader", "--name", "prometheus"])?;
        let order = nodes_by_id(cluster)?;
        let ((), report) = under_load(&urls(cluster), |progress| {
            progress.wait_for_calls(CALLS_BETWEEN)?;
            for (position, &node) in order.iter().enumerate() {
                cluster.terminate(node)?;
                progress.wait_for_calls(CALLS_BETWEEN)?;
                start_newer(cluster, node)?;
                progress.wait_for_calls(CALLS_BETWEEN)?;
                if position == 2 {
                    break;
                }
                wait_for_blockers(cluster, node, &order[position + 1..])?;
                // In the first round these leaders run different builds, and in the second both run the newer
                // one. Deploys keep working.
                for &leader in &order[..2] {
                    make_leader(cluster, leader)?;
                    deploy(cluster, &format!("{node}-{leader}"))?;
                    progress.wait_for_calls(CALLS_BETWEEN)?;
                }
                ensure!(formats(cluster, node)?["level"] == OLDER, "the format level was raised too early");
            }
            wait_for_latest_format_level(cluster)?;
            deploy(cluster, "last")?;
            progress.wait_for_calls(CALLS_BETWEEN)
        })?;
        println!("{report:?}");
        let table = cluster.cli(&["nodes"])?;
        ensure!(table.matches(&format!("{VERSION}/{NEWEST}")).count() == 3, "{table}");
        ensure!(!table.contains("shardloom.formats"), "an internal label is shown\n{table}");
        let status = cluster.cli(&["status"])?;
        ensure!(status.contains(&format!("formats    level {NEWEST}\n")), "{status}");
        let warnings = cluster.status(0)?.warnings.join("\n");
        ensure!(warnings.contains("`reader` tokens cannot call workloads: prometheus"), "{warnings}");
        let events = cluster.cli(&["events", "--since", "0"])?;
        ensure!(events.matches("formats-raised").count() == 2, "{events}");
        let audit = cluster.cli(&["audit"])?;
        ensure!(audit.contains(&format!("upgrade the cluster format to level {NEWEST}")), "{audit}");
        check_downgrade_rejected(cluster)
    });
}

/// Checks that the older build is rejected by the data directory, as a member, and as a joining node.
fn check_downgrade_rejected(cluster: &mut Cluster) -> Result<()> {
    let binary = artefacts::released_binary()?;
    cluster.terminate(2)?;
    cluster.node_mut(2).binary = Some(binary.clone());
    cluster.restart(2)?;
    let disk =
        format!("this data was written by a newer build (formats level {NEWEST}): start the newer binary");
    expect_too_old(cluster, 2, &[(EXIT_NEWER_BUILD, &disk)])?;
    // Without the marker on disk, the cluster rejects the node. But the node reads its last Raft entry before
    // it contacts the cluster, and stops there if that entry happens to need a newer level.
    let mark = cluster.node(2).data_directory().join("formats");
    fs::remove_file(&mark).with_context(|| mark.display().to_string())?;
    cluster.restart(2)?;
    let rejection = format!("supports formats up to level {OLDER}, but the cluster is at level {NEWEST}");
    expect_too_old(
        cluster,
        2,
        &[(1, &rejection), (EXIT_NEWER_BUILD, "the Raft log was written by a newer build")],
    )?;
    start_newer(cluster, 2)?;
    cluster.binary = Some(binary);
    let new_node = cluster.join()?;
    expect_too_old(cluster, new_node, &[(1, &rejection)])
}

#[test]
fn crashes_during_upgrade_fail_no_call() {
    with_cluster(older_options(3), |cluster| {
        wait_for_level(cluster, OLDER)?;
        deploy(cluster, "one")?;
        let ((), report) = under_load(&urls(cluster), |progress| {
            progress.wait_for_calls(CALLS_BETWEEN)?;
            for node in [1, 2, 0] {
                cluster.kill(node)?;
                cluster.node_mut(node).binary = None;
                cluster.restart(node)?;
                progress.wait_for_calls(CALLS_BETWEEN / 2)?;
                // Kill it again, at an arbitrary point of its startup.
                cluster.kill(node)?;
                restart_and_wait(cluster, node)?;
                progress.wait_for_calls(CALLS_BETWEEN)?;
            }
            wait_for_latest_format_level(cluster)?;
            cluster.kill(1)?;
            restart_and_wait(cluster, 1)?;
            progress.wait_for_calls(CALLS_BETWEEN)
        })?;
        println!("{report:?}");
        wait_for_latest_format_level(cluster)
    });
}

#[test]
fn mixed_builds_deliver_exactly_once() {
    let options = || {
        Ok(ClusterOptions {
            binary: Some(artefacts::released_binary()?),
            shards: 16,
            ..ClusterOptions::new(3)?
        })
    };
    with_cluster(options(), |cluster| {
        wait_for_level(cluster, OLDER)?;
        DurableCallLoad::deploy(cluster)?;
        let load = DurableCallLoad { nodes: urls(cluster), clients: 2, name: "mixed".into() };
        let released_binary = cluster.node(0).binary.clone();
        let ((), stats) = load.run_during(|| {
            for (node, binary) in [(0, None), (1, None), (0, released_binary), (2, None), (0, None)] {
                cluster.terminate(node)?;
                cluster.node_mut(node).binary = binary;
                restart_and_wait(cluster, node)?;
                cluster.wait("shards on every node", WAIT_TIMEOUT, |cluster| {
                    let nodes = cluster.status(node)?.nodes;
                    ensure!(nodes.iter().all(|node| node.shards_owned > 0), "{nodes:?}");
                    Ok(())
                })?;
                cluster.wait_until_settled(WAIT_TIMEOUT)?;
            }
            wait_for_latest_format_level(cluster)
        })?;
        println!("{stats:?}");
        ensure!(stats.payments > 0, "no payment was made");
        Ok(())
    });
}

#[test]
fn down_node_blocks_upgrade_until_removed() {
    with_cluster(older_options(3), |cluster| {
        wait_for_level(cluster, OLDER)?;
        for node in [0, 1] {
            cluster.terminate(node)?;
            start_newer(cluster, node)?;
        }
        let down_id = cluster.id_of(2)?;
        cluster.terminate(2)?;
        let unreachable = format!("node {down_id} is unreachable");
        cluster.wait("the stopped node to be reported", WAIT_TIMEOUT, |cluster| {
            let formats = formats(cluster, 0)?;
            ensure!(formats["level"] == OLDER && formats["waits_for"] == json!([unreachable]), "{formats}");
            Ok(())
        })?;
        let status = cluster.cli(&["status"])?;
        ensure!(status.contains(&format!("level {NEWEST} requires all nodes: {unreachable}")), "{status}");
        cluster.cli(&["node", "remove", &down_id, "--force"])?;
        cluster.wait("the newest format level", WAIT_TIMEOUT, |cluster| {
            let formats = formats(cluster, 0)?;
            ensure!(formats["level"] == NEWEST, "{formats}");
            Ok(())
        })
    });
}

#[test]
fn builds_read_each_others_snapshots() {
    with_cluster(older_options(3), |cluster| {
        wait_for_level(cluster, OLDER)?;
        deploy(cluster, "one")?;
        write_entries(cluster, 0)?;
        let [newer, older, third] = nodes_by_id(cluster)?[..] else { bail!("expected three nodes") };
        let ((), report) = under_load(&urls(cluster), |progress| {
            progress.wait_for_calls(CALLS_BETWEEN)?;
            cluster.terminate(newer)?;
            start_newer(cluster, newer)?;
            // First the wiped node runs the older build and the leader the newer one, and then the reverse.
            for (leader, wiped) in [(newer, third), (older, newer)] {
                make_leader(cluster, leader)?;
                wipe(cluster, wiped)?;
                progress.wait_for_calls(CALLS_BETWEEN)?;
            }
            for node in [older, third] {
                cluster.terminate(node)?;
                start_newer(cluster, node)?;
            }
            wait_for_latest_format_level(cluster)
        })?;
        println!("{report:?}");
        // Also test a snapshot at the newest format level.
        write_entries(cluster, 0)?;
        wipe(cluster, third)?;
        wait_for_latest_format_level(cluster)
    });
}

/// Deletes a node's logs, so that it must catch up from a snapshot.
fn wipe(cluster: &mut Cluster, node: usize) -> Result<()> {
    cluster.terminate(node)?;
    let wal = cluster.node(node).data_directory().join("wal");
    fs::remove_dir_all(&wal).with_context(|| wal.display().to_string())?;
    restart_and_wait(cluster, node)?;
    cluster.wait_until_settled(WAIT_TIMEOUT)
}

/// Writes enough to the control log that every node takes a snapshot and truncates its log.
fn write_entries(cluster: &Cluster, node: usize) -> Result<()> {
    run_clients(0..WRITERS, |writer| {
        for round in 0..SNAPSHOT_ENTRIES / WRITERS {
            let value = json!({ "cool_down": format!("{}s", 60 + (writer + round) % 2) });
            cluster.admin(node, "PUT", "/v1/admin/settings").json(&value).send()?.ensure_ok()?;
        }
        Ok(())
    })?;
    Ok(())
}
