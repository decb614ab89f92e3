//! Problems that every cluster meets eventually: a blocked log pipe, too many connections, changed addresses,
//! a copied disk. They must not stop a node that could continue, and `status` must explain them.

use std::fs::{self, OpenOptions};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT, with_cluster};

use crate::backup::check_cli_fails;

/// The time allowed for a node to exit after it detects a fatal problem.
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Restarts a node through a shell that runs `setup` first.
fn restart_in_shell(cluster: &mut Cluster, index: usize, setup: &str) -> Result<()> {
    let script = format!("{setup} exec \"$@\"");
    cluster.node_mut(index).launcher = vec!["sh".into(), "-c".into(), script, "sh".into()];
    cluster.terminate(index)?;
    cluster.restart(index)?;
    cluster.wait_until_settled(READY_TIMEOUT)
}

fn add(cluster: &Cluster, ingress: usize, key: &str) -> Result<String> {
    let reply = cluster.call(ingress, "counter", key, "add", b"1")?.ensure_ok()?;
    Ok(String::from_utf8_lossy(&reply.body).into_owned())
}

#[test]
fn blocked_log_does_not_stall_node() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        cluster.deploy("counter", "counter", &[])?;
        let pipe = cluster.directory().join("log-pipe");
        ensure!(Command::new("mkfifo").arg(&pipe).status()?.success(), "mkfifo failed");
        // Hold the pipe open without reading from it.
        let reader = OpenOptions::new().read(true).write(true).open(&pipe)?;
        let node = cluster.leader()?;
        cluster.node_mut(node).environment.push(("SHARDLOOM_LOG".into(), "trace".into()));
        restart_in_shell(cluster, node, &format!("exec 2>{};", pipe.display()))?;
        for call in 1..=500 {
            ensure!(add(cluster, node, "k")? == call.to_string());
        }
        let dropped_lines: u64 = cluster.metric(node, "shardloom_log_lines_dropped_total")?;
        ensure!(dropped_lines > 0, "the pipe was never full");
        drop(reader);
        ensure!(add(cluster, node, "k")? == "501", "the call failed after the pipe's reader exited");
        cluster.terminate(node)
    });
}

#[test]
fn survives_more_clients_than_descriptors() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        cluster.deploy("kv", "kv", &[])?;
        for node in 0..3 {
            restart_in_shell(cluster, node, "ulimit -Hn 700; ulimit -Sn 256;")?;
        }
        let server = cluster.node(0).addresses.http;
        let clients: Vec<TcpStream> = (0..1_000)
            .map_while(|_| TcpStream::connect_timeout(&server, Duration::from_secs(2)).ok())
            .collect();
        ensure!(clients.len() > 350, "only {} clients could connect at all", clients.len());
        let value = vec![b'x'; 40_000];
        for round in 0..200 {
            cluster.call(1 + round % 2, "kv", &round.to_string(), "put", &value)?.ensure_ok()?;
        }
        drop(clients);
        cluster.wait("node 1 to answer again", READY_TIMEOUT, |cluster| cluster.status(0).map(drop))?;
        ensure!(cluster.running().count() == 3, "a node exited");
        Ok(())
    });
}

#[test]
fn cluster_survives_all_addresses_changing() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        cluster.deploy("counter", "counter", &[])?;
        ensure!(add(cluster, 0, "k")? == "1");
        for node in 0..3 {
            cluster.terminate(node)?;
        }
        let new_address = |address: SocketAddr| match address.ip() {
            IpAddr::V4(ip) => {
                let [a, b, c, d] = ip.octets();
                SocketAddr::new(Ipv4Addr::new(a, b, c, d + 100).into(), address.port())
            }
            ip @ IpAddr::V6(_) => SocketAddr::new(ip, address.port()),
        };
        for node in 0..3 {
            let addresses = &mut cluster.node_mut(node).addresses;
            addresses.http = new_address(addresses.http);
            addresses.peer = new_address(addresses.peer);
            addresses.gossip = new_address(addresses.gossip);
        }
        let peers: Vec<String> = (0..3).map(|node| cluster.node(node).addresses.peer.to_string()).collect();
        for node in 0..3 {
            cluster.restart_with(node, &["--join".into(), peers.join(",")])?;
        }
        cluster.wait_until_settled(READY_TIMEOUT)?;
        ensure!(add(cluster, 2, "k")? == "2", "the counter lost its value");
        cluster.wait("the new addresses in the Raft log", READY_TIMEOUT, |cluster| {
            let nodes: Vec<Value> = cluster.admin(1, "GET", "/v1/nodes").send()?.ensure_ok()?.json()?;
            let is_there = |node: &Value| peers.iter().any(|peer| node["peer"] == **peer);
            ensure!(nodes.iter().all(is_there), "{nodes:?}");
            Ok(())
        })
    });
}

#[test]
fn rejects_stale_disk_copy() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        cluster.deploy("counter", "counter", &[])?;
        let leader = cluster.leader()?;
        let node = (leader + 1) % 3;
        cluster.terminate(node)?;
        let data = cluster.node(node).data_directory();
        let copy = data.with_extension("copy");
        ensure!(Command::new("cp").args(["-a"]).arg(&data).arg(&copy).status()?.success(), "cp failed");
        cluster.restart(node)?;
        cluster.wait_until_settled(READY_TIMEOUT)?;
        if cluster.leader()? == node {
            cluster.cli(&["step-down"])?;
        }
        let leader = cluster.leader()?;
        // With the third node down, every commit needs this node's acknowledgement. The copy lacks those
        // entries.
        let third = 3 - leader - node;
        cluster.kill(third)?;
        for _ in 0..5 {
            cluster.cli(&["token", "create"])?;
        }
        cluster.restart(third)?;
        cluster.wait_for_members(3, READY_TIMEOUT)?;
        cluster.terminate(node)?;
        // The new leader has never heard from this node.
        cluster.cli(&["step-down"])?;
        fs::remove_dir_all(&data)?;
        fs::rename(&copy, &data)?;
        cluster.restart(node)?;
        let exit_status = cluster.node_mut(node).wait_for_exit(EXIT_TIMEOUT)?;
        ensure!(exit_status.code() == Some(65), "{exit_status}");
        let log = cluster.node(node).log_tail();
        ensure!(log.contains("older copy"), "{log}");
        ensure!(cluster.running().count() == 2, "another node exited as well");
        ensure!(add(cluster, leader, "k")? == "1");
        // As the error message advises, the node starts fresh without its logs.
        fs::rename(data.join("wal"), data.join("wal.old"))?;
        cluster.restart(node)?;
        cluster.wait_until_settled(READY_TIMEOUT)?;
        ensure!(add(cluster, node, "k")? == "2");
        Ok(())
    });
}

/// Runs `status` against one node, and returns its stdout and exit code.
fn status(cluster: &Cluster, node: usize) -> Result<(String, Option<i32>)> {
    let server = cluster.url(node, "");
    let output = cluster.cli_command(&["status", "--server", server.trim_end_matches('/')])?.output()?;
    Ok((String::from_utf8(output.stdout)?, output.status.code()))
}

#[test]
fn status_leads_with_problem_and_fix() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        let (healthy, code) = status(cluster, 0)?;
        ensure!(healthy.starts_with("cluster ") && code == Some(0), "{code:?}: {healthy}");
        cluster.cli(&["status", "--wait", "60", "--all-nodes"])?;
        let ids = (0..3).map(|index| cluster.id_of(index)).collect::<Result<Vec<_>>>()?;
        cluster.kill(1)?;
        let degraded = cluster.wait("a report of the dead node", READY_TIMEOUT, |cluster| {
            let (text, code) = status(cluster, 0)?;
            let first = text.lines().next().context("the output is empty")?.to_owned();
            ensure!(first.contains(&ids[1]) && code == Some(0), "{code:?}: {text}");
            Ok(first)
        })?;
        ensure!(degraded.contains("one more failure would stop the cluster"), "{degraded}");
        cluster.cli(&["status", "--wait", "60"])?;
        check_cli_fails(cluster, &["status", "--wait", "1", "--all-nodes"], &ids[1])?;
        cluster.kill(2)?;
        let down = cluster.wait("a report of the outage", READY_TIMEOUT, |cluster| {
            let (text, code) = status(cluster, 0)?;
            let first = text.lines().next().context("the output is empty")?.to_owned();
            // This node's own lease lasts slightly longer than the others'.
            ensure!(first.starts_with("DOWN") && first.contains("no leader"), "{code:?}: {text}");
            ensure!(code == Some(1), "{code:?}");
            Ok(first)
        })?;
        for part in ["no leader for", "1 of 3 voters", &ids[1], &ids[2], "Start"] {
            if !down.contains(part) {
                bail!("{part:?} is not in: {down}");
            }
        }
        Ok(())
    });
}
