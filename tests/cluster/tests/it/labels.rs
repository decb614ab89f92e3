//! When a workload requires labels, nodes with those labels own the shards.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT, with_cluster};
use shardloom_harness::{ClusterOptions, artefacts};

use crate::cli_feedback::at_terminal;

/// Timeout for shards to move.
const MOVE_TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until exactly these nodes own shards.
fn wait_for_owners(cluster: &Cluster, owners: &[&str]) -> Result<()> {
    cluster.wait("the owners of all shards", MOVE_TIMEOUT, |cluster| {
        let shards = cluster.shards(0)?;
        for shard in &shards {
            let owner = shard.owner.as_deref().context("a shard has no owner")?;
            ensure!(owners.contains(&owner), "{owner} owns {}", shard.shard);
        }
        let is_owner = |node: &str| shards.iter().any(|shard| shard.owner.as_deref() == Some(node));
        ensure!(owners.iter().all(|node| is_owner(node)), "one of {owners:?} owns nothing");
        Ok(())
    })
}

#[test]
fn required_label_restricts_owners() {
    with_cluster(ClusterOptions::new(2), |cluster| {
        let label_flags = ["--require-label", "disk=nvme"];
        let deploy_error = cluster
            .deploy("counter", "counter", &label_flags)
            .err()
            .context("the deploy succeeded although no node has the label")?;
        ensure!(format!("{deploy_error:#}").contains("no live node has disk=nvme"), "{deploy_error:#}");
        for label in ["disk=nvme", "disk=tape"] {
            let token = cluster.create_token()?;
            let mut flags = cluster.join_flags(&token)?;
            flags.extend(["--label".to_owned(), label.to_owned()]);
            cluster.add(&flags)?;
        }
        cluster.wait_for_members(4, READY_TIMEOUT)?;
        cluster.wait_until_settled(READY_TIMEOUT)?;
        let ids = (0..4).map(|index| cluster.id_of(index)).collect::<Result<Vec<String>>>()?;
        let with_label = ids[2].as_str();
        let shards = cluster.shards(0)?;
        let other_shard = shards.iter().find(|shard| shard.owner.as_deref() != Some(with_label));
        let moved_shard = other_shard.context("one node owns all shards")?.shard;
        let counter = artefacts::guest("counter")?.display().to_string();
        let args = [&["deploy", counter.as_str()], &label_flags[..]].concat();
        let (is_deployed, prompt) = at_terminal(cluster, &args, "no\n")?;
        ensure!(!is_deployed && prompt.contains("applies to all workloads"), "{prompt}");
        let output = cluster.cli_output(&args)?;
        let notice = String::from_utf8_lossy(&output.stderr);
        let expected = format!("of {} shards will move to the 1 node(s) with disk=nvme", shards.len());
        ensure!(output.status.success() && notice.contains(&expected), "{notice}");
        wait_for_owners(cluster, &[with_label])?;
        for index in 0..4 {
            for key in 0..8 {
                cluster.call(index, "counter", &key.to_string(), "add", b"1")?.ensure_ok()?;
            }
        }
        let shards = cluster.shards(0)?;
        ensure!(
            shards.iter().all(|shard| shard.replicas.len() == 3),
            "the label restricted the replicas as well"
        );
        let report: Value =
            serde_json::from_str(&cluster.cli(&["why", &moved_shard.to_string(), "--json"])?)?;
        let history = report["history"].as_array().context("no history")?;
        let is_label_move = |change: &Value| change["reasons"][0]["reason"] == "label-missing";
        ensure!(history.iter().any(is_label_move), "{report:#}");
        let warnings = cluster.status(0)?.warnings;
        let is_label_warning =
            |text: &String| text.contains("3 node(s) lack required labels") && text.contains(&ids[0]);
        ensure!(warnings.iter().any(is_label_warning), "{warnings:?}");
        let nodes: Value = serde_json::from_str(&cluster.cli(&["nodes", "--json"])?)?;
        let row = nodes.as_array().and_then(|all| all.iter().find(|node| node["id"] == ids[3].as_str()));
        let missing_labels = row.context("the token is not listed")?["lacks_labels"].to_string();
        ensure!(missing_labels.contains("disk=nvme (required by counter)"), "{missing_labels}");
        cluster.wait_until_settled(READY_TIMEOUT)?;
        let plan: Value = serde_json::from_str(&cluster.cli(&["plan", "--json"])?)?;
        ensure!(
            plan["moves"].as_array().is_some_and(Vec::is_empty),
            "the plan would undo the placement: {plan:#}"
        );
        // When the only labelled node dies, unlabelled owners are better than none.
        cluster.kill(2)?;
        cluster.wait_until_served(READY_TIMEOUT)?;
        for key in 0..8 {
            let count = cluster.call(0, "counter", &key.to_string(), "get", b"")?.ensure_ok()?.text();
            ensure!(count.trim() == "4", "key {key} reads {count}");
        }
        // A node declares its labels at each start.
        cluster.node_mut(2).start(&["--label", "disk=nvme"].map(str::to_owned))?;
        wait_for_owners(cluster, &[with_label])?;
        // Without required labels, every node can own shards again.
        cluster.deploy("counter", "counter", &["--clear", "require-label"])?;
        wait_for_owners(cluster, &ids.iter().map(String::as_str).collect::<Vec<_>>())
    });
}
