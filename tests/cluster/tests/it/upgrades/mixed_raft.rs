//! Elections and Raft replication between two builds, in both directions. Set `SHARDLOOM_RELEASED_BIN` to
//! test against the release's own version of openraft.

use anyhow::{Result, bail, ensure};
use serde_json::json;
use shardloom_harness::artefacts;
use shardloom_harness::cluster::{Cluster, with_cluster};

use super::steady_load::under_load;
use super::{
    CALLS_BETWEEN, OLDER, WAIT_TIMEOUT, deploy, make_leader, nodes_by_id, older_options, restart_and_wait,
    start_newer, urls, wait_for_level, write_entries,
};

/// Restarts a node with the newer or the older build.
fn switch_build(cluster: &mut Cluster, node: usize, is_newer: bool) -> Result<()> {
    cluster.terminate(node)?;
    cluster.node_mut(node).binary = if is_newer { None } else { Some(artefacts::released_binary()?) };
    restart_and_wait(cluster, node)
}

/// Commits an entry that is too large for the stream of the heartbeats.
fn write_large_entry(cluster: &Cluster, leader: usize) -> Result<()> {
    // The request is rejected only when its entry is applied.
    let names: Vec<String> = (0..200).map(|number| format!("{number:01000}")).collect();
    let request = cluster.admin(leader, "POST", "/v1/workloads/w/secrets");
    let reply = request.json(&json!({ "remove": names })).send()?;
    ensure!(reply.status == 409, "{}", reply.text());
    Ok(())
}

#[test]
fn builds_succeed_each_other() {
    with_cluster(older_options(3), |cluster| {
        wait_for_level(cluster, OLDER)?;
        deploy(cluster, "one")?;
        let [newer, older, third] = nodes_by_id(cluster)?[..] else { bail!("expected three nodes") };
        switch_build(cluster, newer, true)?;
        let ((), report) = under_load(&urls(cluster), |progress| {
            // Both followers run the build that the leader does not.
            for leader in [newer, older] {
                switch_build(cluster, third, leader == older)?;
                make_leader(cluster, leader)?;
                write_large_entry(cluster, leader)?;
                progress.wait_for_calls(CALLS_BETWEEN)?;

                cluster.cli(&["step-down"])?;
                ensure!(cluster.leader()? != leader, "node {leader} did not step down");
                deploy(cluster, &format!("after-step-down-{leader}"))?;
                progress.wait_for_calls(CALLS_BETWEEN)?;

                make_leader(cluster, leader)?;
                cluster.fail_over(leader, WAIT_TIMEOUT)?;
                deploy(cluster, &format!("after-crash-{leader}"))?;
                restart_and_wait(cluster, leader)?;
                progress.wait_for_calls(CALLS_BETWEEN)?;
            }
            Ok(())
        })?;
        println!("{report:?}");
        Ok(())
    });
}

#[test]
fn builds_hand_over_the_only_vote() {
    with_cluster(older_options(2), |cluster| {
        wait_for_level(cluster, OLDER)?;
        deploy(cluster, "one")?;
        switch_build(cluster, 1, true)?;
        for round in 0..4 {
            let leader = cluster.leader()?;
            cluster.cli(&["step-down"])?;
            ensure!(cluster.leader()? != leader, "node {leader} did not step down");
            deploy(cluster, &format!("round-{round}"))?;
        }
        Ok(())
    });
}

#[test]
fn lagging_node_installs_snapshot_of_other_build() {
    with_cluster(older_options(3), |cluster| {
        wait_for_level(cluster, OLDER)?;
        deploy(cluster, "one")?;
        let [newer, older, third] = nodes_by_id(cluster)?[..] else { bail!("expected three nodes") };
        cluster.terminate(newer)?;
        start_newer(cluster, newer)?;
        for leader in [newer, older] {
            make_leader(cluster, leader)?;
            cluster.terminate(third)?;
            // The leader purges the entries that the stopped node needs next.
            write_entries(cluster, leader)?;
            write_entries(cluster, leader)?;
            cluster.deploy("counter", &format!("after-{leader}"), &[])?;
            if leader == older {
                cluster.node_mut(third).binary = None;
            }
            restart_and_wait(cluster, third)?;
            let workloads = cluster.admin(third, "GET", "/v1/workloads").send()?.ensure_ok()?.text();
            ensure!(workloads.contains(&format!("after-{leader}")), "{workloads}");
        }
        Ok(())
    });
}
