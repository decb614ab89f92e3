//! The Raft group stays available on the remaining nodes, whatever operators do to the others.

use std::io::Write;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use shardloom_api::nodes::{NodeRole, NodeState};
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT, with_cluster};

/// The time allowed for recovery on a busy machine.
const HEAL_TIMEOUT: Duration = Duration::from_secs(60);
/// The first command is interrupted immediately, and each later one this much later, to cover every stage of
/// a handover.
const INTERRUPTED_AFTER: Duration = Duration::from_millis(30);
/// The time allowed for a leadership transfer, once it has started.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the user waits for a command before killing it.
const CANCEL_AFTER: Duration = Duration::from_secs(4);
/// How long to watch for something that must not happen. The leader checks its voters many times in this
/// period.
const OBSERVATION_PERIOD: Duration = Duration::from_secs(8);

/// Waits until the control log can be written through `node`.
fn wait_until_writable(cluster: &Cluster, node: usize) -> Result<()> {
    cluster.wait("a leader that can write", HEAL_TIMEOUT, |cluster| {
        cluster.admin(node, "POST", "/v1/admin/tokens").send()?.ensure_ok()
    })?;
    Ok(())
}

/// Returns options with few shards and one replica each, so that only the Raft group can become unavailable.
fn single_replica_options(nodes: usize) -> Result<ClusterOptions> {
    ClusterOptions::new(nodes).map(|options| ClusterOptions { replicas: 1, shards: 16, ..options })
}

#[test]
fn drained_leader_can_be_destroyed() {
    with_cluster(ClusterOptions::new(2), |cluster| {
        for round in 0..3 {
            let leader = cluster.leader()?;
            let id = cluster.id_of(leader)?;
            let output = cluster.cli(&["node", "drain", &id, "--wait", "60"])?;
            cluster.kill(leader)?;
            ensure!(output.contains("drained and can be stopped"), "{output}");
            std::fs::remove_dir_all(cluster.node(leader).data_directory())?;
            let other_node = cluster.first_running()?;
            wait_until_writable(cluster, other_node).with_context(|| format!("round {round}"))?;
            cluster.wait_until_served(HEAL_TIMEOUT)?;
            cluster.cli(&["node", "remove", &id])?;
            cluster.join()?;
            cluster.wait_for_members(2, HEAL_TIMEOUT)?;
            cluster.wait_until_settled(HEAL_TIMEOUT)?;
        }
        Ok(())
    });
}

#[test]
fn two_node_restart_keeps_leader() {
    with_cluster(ClusterOptions::new(2), |cluster| {
        for round in 0..2 {
            let leader = cluster.leader()?;
            cluster.terminate(leader)?;
            wait_until_writable(cluster, 1 - leader).with_context(|| format!("round {round}"))?;
            cluster.restart(leader)?;
            cluster.wait_for_members(2, HEAL_TIMEOUT)?;
            cluster.wait_until_served(HEAL_TIMEOUT)?;
        }
        Ok(())
    });
}

#[test]
fn concurrent_shutdowns_leave_a_leader() {
    with_cluster(ClusterOptions::new(4), |cluster| {
        let pids = [0, 1].map(|node| cluster.node(node).pid());
        for pid in pids {
            let pid = pid.context("the node is not running")?.to_string();
            ensure!(std::process::Command::new("kill").args(["-TERM", &pid]).status()?.success());
        }
        for node in 0..2 {
            let status = cluster.node_mut(node).wait_for_exit(HEAL_TIMEOUT)?;
            ensure!(status.success(), "node {node} exited with {status}");
        }
        wait_until_writable(cluster, 2)?;
        cluster.restart(0)?;
        cluster.restart(1)?;
        cluster.wait_for_members(4, HEAL_TIMEOUT)?;
        cluster.wait_until_served(HEAL_TIMEOUT)
    });
}

#[test]
fn stopped_cluster_restarts_without_old_leader() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        let leader = cluster.leader()?;
        let pids: Vec<String> = cluster.running().filter_map(|node| Some(node.pid()?.to_string())).collect();
        ensure!(std::process::Command::new("kill").arg("-TERM").args(&pids).status()?.success());
        for node in 0..3 {
            cluster.node_mut(node).wait_for_exit(HEAL_TIMEOUT)?;
        }
        let other_nodes: Vec<usize> = (0..3).filter(|node| *node != leader).collect();
        for node in &other_nodes {
            cluster.restart(*node)?;
        }
        wait_until_writable(cluster, other_nodes[0])?;
        cluster.wait_until_served(HEAL_TIMEOUT)
    });
}

#[test]
fn dead_new_nodes_block_nothing() {
    with_cluster(single_replica_options(1), |cluster| {
        cluster.cli(&["rebalance", "pause"])?;
        let new_nodes = [cluster.join()?, cluster.join()?];
        cluster.wait("both nodes to be members", READY_TIMEOUT, |cluster| {
            let nodes = cluster.status(0)?.nodes;
            ensure!(nodes.len() == 3, "{nodes:?}");
            Ok(())
        })?;
        for node in new_nodes {
            cluster.kill(node)?;
        }
        let died = Instant::now();
        cluster.wait("the observation period to end", HEAL_TIMEOUT, |cluster| {
            cluster.admin(0, "POST", "/v1/admin/tokens").send()?.ensure_ok()?;
            ensure!(died.elapsed() > OBSERVATION_PERIOD, "the observation period has not ended");
            Ok(())
        })?;
        cluster.wait("all shards to be served", HEAL_TIMEOUT, |cluster| {
            let shards = cluster.status(0)?.shards;
            ensure!(shards.all_served(), "{shards:?}");
            Ok(())
        })?;
        let nodes = cluster.status(0)?.nodes;
        ensure!(nodes.iter().filter(|node| node.role != NodeRole::Learner).count() == 1, "{nodes:?}");
        Ok(())
    });
}

/// Increments keys on all shards, and checks that each reaches `expected`.
fn increment_all(cluster: &Cluster, node: usize, expected: u64) -> Result<()> {
    for key in 0..32 {
        let reply = cluster.call(node, "words", &format!("k{key}"), "add", b"1")?.ensure_ok()?;
        ensure!(reply.text() == expected.to_string(), "k{key} reads {}, expected {expected}", reply.text());
    }
    Ok(())
}

/// Waits until both nodes hold all shards.
fn wait_for_two_replicas(cluster: &Cluster) -> Result<()> {
    cluster.wait("two replicas of every shard", HEAL_TIMEOUT, |cluster| {
        let nodes = cluster.status(0)?.nodes;
        ensure!(nodes.len() == 2 && nodes.iter().all(|node| node.shards_held == 64), "{nodes:?}");
        Ok(())
    })
}

#[test]
fn dead_second_replica_blocks_no_shard() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        cluster.deploy("word-count", "words", &[])?;
        increment_all(cluster, 0, 1)?;
        let new_node = cluster.join()?;
        wait_for_two_replicas(cluster)?;
        let id = cluster.id_of(new_node)?;
        cluster.kill(new_node)?;
        // Writes stall for `shrink_after`, which is as long as a call's timeout.
        cluster.wait("the dead replica to be dropped", HEAL_TIMEOUT, |cluster| {
            let nodes = cluster.status(0)?.nodes;
            ensure!(nodes.iter().any(|node| node.id == id && node.shards_held == 0), "{nodes:?}");
            Ok(())
        })?;
        cluster.wait_until_served(HEAL_TIMEOUT)?;
        increment_all(cluster, 0, 2)?;

        cluster.restart(new_node)?;
        cluster.wait_for_members(2, HEAL_TIMEOUT)?;
        wait_for_two_replicas(cluster)?;
        increment_all(cluster, new_node, 3)
    });
}

#[test]
fn last_live_voter_cannot_leave() {
    with_cluster(single_replica_options(2), |cluster| {
        let leader = cluster.leader()?;
        let (other_node, id) = (1 - leader, cluster.id_of(leader)?);
        let dead = cluster.id_of(other_node)?;
        cluster.kill(other_node)?;
        cluster.wait("the other node to be unreachable", HEAL_TIMEOUT, |cluster| {
            let nodes = cluster.status(leader)?.nodes;
            ensure!(nodes.iter().any(|node| node.id == dead && node.state == NodeState::Silent), "{nodes:?}");
            Ok(())
        })?;
        for args in [["node", "drain", &id].as_slice(), &["node", "remove", "--force", &id]] {
            match cluster.cli(args) {
                Ok(output) => bail!("{args:?} was accepted: {output}"),
                Err(error) => ensure!(error.to_string().contains("start"), "{error}"),
            }
        }
        wait_until_writable(cluster, leader)?;
        // The dead node can be removed, and the remaining node stays the leader.
        cluster.cli(&["node", "remove", "--force", &dead])?;
        wait_until_writable(cluster, leader)
    });
}

#[test]
fn last_serving_node_cannot_be_removed() {
    with_cluster(single_replica_options(3), |cluster| {
        let ids = (0..3).map(|node| cluster.id_of(node)).collect::<Result<Vec<String>>>()?;
        cluster.kill(2)?;
        cluster.wait("the dead node to be unreachable", HEAL_TIMEOUT, |cluster| {
            let nodes = cluster.status(0)?.nodes;
            ensure!(
                nodes.iter().any(|node| node.id == ids[2] && node.state == NodeState::Silent),
                "{nodes:?}"
            );
            Ok(())
        })?;
        cluster.cli(&["node", "drain", &ids[0], "--wait", "0"])?;
        match cluster.cli(&["node", "remove", "--force", &ids[1]]) {
            Ok(output) => bail!("the command was accepted: {output}"),
            Err(error) => ensure!(error.to_string().contains("shardloom node add"), "{error}"),
        }
        wait_until_writable(cluster, 1)
    });
}

#[test]
fn step_down_works_during_voter_changes() {
    // In a two-node cluster, one node has the only vote. It can transfer the vote to the other node, unless
    // the group grows to three voters first.
    with_cluster(single_replica_options(2), |cluster| {
        cluster.join()?;
        for _ in 0..8 {
            cluster.cli(&["step-down"])?;
        }
        Ok(())
    });
}

#[test]
fn interrupted_step_downs_block_nothing() {
    with_cluster(single_replica_options(3), |cluster| {
        for round in 0..6 {
            let leader = cluster.leader()?;
            let mut command = cluster.cli_command(&["step-down"])?.spawn()?;
            std::thread::sleep(INTERRUPTED_AFTER * round);
            command.kill()?;
            command.wait()?;
            wait_until_writable(cluster, leader).with_context(|| format!("round {round}"))?;
        }
        cluster.wait_until_served(HEAL_TIMEOUT)
    });
}

#[test]
fn interrupted_leader_drain_is_atomic() {
    with_cluster(single_replica_options(3), |cluster| {
        for round in 0..6 {
            let leader = cluster.leader()?;
            let id = cluster.id_of(leader)?;
            let head = format!(
                "POST /v1/admin/nodes/{id}/drain HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {}\r\n\r\n",
                cluster.token()
            );
            let mut client = TcpStream::connect(cluster.node(leader).addresses.http)?;
            client.write_all(head.as_bytes())?;
            std::thread::sleep(INTERRUPTED_AFTER * round / 4);
            drop(client);
            std::thread::sleep(HANDOVER_TIMEOUT);
            cluster.wait("the outcome of the drain", HEAL_TIMEOUT, |cluster| {
                let nodes = cluster.status(cluster.first_running()?)?.nodes;
                let drains = nodes.iter().any(|node| node.id == id && node.state == NodeState::Draining);
                ensure!(drains || cluster.leader()? == leader, "the leader changed, and {id} is not drained");
                Ok(())
            })?;
            // The drain may commit only now, in which case the command must be retried.
            cluster.wait("the node to be added back", HEAL_TIMEOUT, |cluster| {
                cluster.cli(&["node", "add", &id])
            })?;
        }
        cluster.wait_until_served(HEAL_TIMEOUT)
    });
}

#[test]
fn cancelled_command_never_runs_later() {
    with_cluster(single_replica_options(3), |cluster| {
        cluster.deploy("echo", "echo", &[])?;
        let leader = cluster.leader()?;
        let other_nodes: Vec<usize> = (0..3).filter(|node| *node != leader).collect();
        other_nodes.iter().try_for_each(|node| cluster.kill(*node))?;
        cluster.wait("the cluster to have no leader", HEAL_TIMEOUT, |cluster| {
            let status = cluster.status(leader)?;
            ensure!(status.leader.is_none(), "{:?}", status.leader);
            Ok(())
        })?;
        let mut command = cluster.cli_command(&["undeploy", "echo"])?.spawn()?;
        std::thread::sleep(CANCEL_AFTER);
        command.kill()?;
        command.wait()?;
        other_nodes.iter().try_for_each(|node| cluster.restart(*node))?;
        cluster.wait_until_served(HEAL_TIMEOUT)?;
        wait_until_writable(cluster, leader)?;
        let reply = cluster.admin(leader, "GET", "/v1/workloads/echo").send()?;
        ensure!(reply.status == 200, "the workload was undeployed: {} {}", reply.status, reply.text());
        Ok(())
    });
}

#[test]
fn sole_vote_skips_dead_node() {
    with_cluster(single_replica_options(2), |cluster| {
        let leader = cluster.leader()?;
        cluster.kill(1 - leader)?;
        let reply = cluster.admin(leader, "POST", "/v1/admin/step-down").send()?;
        ensure!(reply.status == 503 || reply.status == 409, "{} {}", reply.status, reply.text());
        wait_until_writable(cluster, leader)
    });
}

#[test]
fn force_removed_leader_has_successor() {
    with_cluster(ClusterOptions::new(2), |cluster| {
        let leader = cluster.leader()?;
        let id = cluster.id_of(leader)?;
        cluster.cli(&["node", "remove", "--force", &id])?;
        let status = cluster.node_mut(leader).wait_for_exit(HEAL_TIMEOUT)?;
        ensure!(status.code() == Some(1), "the node exited with {status}");
        wait_until_writable(cluster, 1 - leader)
    });
}

#[test]
fn leader_steps_down_before_drain() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        let id = cluster.id_of(cluster.leader()?)?;
        let (epoch_before, output) = (cluster.status(0)?.epoch, cluster.cli(&["node", "drain", &id])?);
        ensure!(output.contains("drained and can be stopped"), "{output}");
        let events = cluster
            .admin(0, "GET", &format!("/v1/events?since={epoch_before}&follow=false"))
            .send()?
            .ensure_ok()?
            .text();
        let offset = |needle: &str| events.find(needle).with_context(|| format!("no {needle} in {events}"));
        ensure!(offset("leader-changed")? < offset("member-standing")?, "{events}");
        cluster.wait_until_served(HEAL_TIMEOUT)
    });
}

#[test]
fn startup_flags_apply_after_election() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        let id = cluster.id_of(2)?;
        (0..3).try_for_each(|node| cluster.kill(node))?;
        cluster
            .node_mut(2)
            .start(&["--label", "disk=nvme", "--zone", "z", "--capacity", "7"].map(str::to_owned))?;
        cluster.wait("the node to start without a leader", HEAL_TIMEOUT, |cluster| {
            cluster.request(2, "GET", "/healthz").send()?.ensure_ok()
        })?;
        cluster.restart(0)?;
        cluster.restart(1)?;
        cluster.wait("the cluster to see the change", HEAL_TIMEOUT, |cluster| {
            let nodes: Vec<Value> = cluster.admin(0, "GET", "/v1/nodes").send()?.ensure_ok()?.json()?;
            let node = nodes
                .into_iter()
                .find(|node| node["id"] == id.as_str())
                .context("the node is not a member")?;
            let actual = (&node["labels"]["disk"], &node["zone"], &node["capacity"]);
            ensure!(actual == (&"nvme".into(), &"z".into(), &7.into()), "{node}");
            Ok(())
        })
    });
}

#[test]
fn nodes_join_moved_bootstrap_node() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        cluster.kill(0)?;
        let addresses = &mut cluster.node_mut(0).addresses;
        for address in [&mut addresses.http, &mut addresses.peer, &mut addresses.gossip] {
            address.set_port(address.port() + 100);
        }
        cluster.restart(0)?;
        cluster.wait_until_served(HEAL_TIMEOUT)?;
        cluster.join()?;
        cluster.wait_for_members(2, HEAL_TIMEOUT)?;
        cluster.wait_until_served(HEAL_TIMEOUT)
    });
}
