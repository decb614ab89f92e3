//! Describes the nodes that cannot run a deployed workload, for `status` and `why`.

use shardloom::view::View;
use shardloom::view::remedies::sanitize;
use shardloom_protocol::peer::MissingComponents;
use shardloom_sharding::ids::NodeId;

use crate::admin::components::missing;
use crate::server::NodeServer;

/// Returns a warning for each live node on which a component has failed to load.
pub async fn collect_warnings(server: &NodeServer, view: &View) -> Vec<String> {
    let reports = collect(server, view).await;
    let warning = |(node, report): &(NodeId, MissingComponents)| {
        let failure = describe_failure(*node, report)?;
        let impact = match view.map.owned(*node) {
            0 => "It owns no shards until it succeeds".to_owned(),
            owned => format!("Calls to these workloads fail on the {owned} shard(s) that it owns"),
        };
        Some(format!(
            "{failure}. The node keeps retrying. {impact}. Depending on the cause, restart it with \
             higher compilation limits, deploy \
             this or another component again, or stop the node"
        ))
    };
    reports.iter().filter_map(warning).collect()
}

/// Describes each live node that has failed to load a component, or is still compiling one.
pub async fn describe_nodes(server: &NodeServer, view: &View) -> Vec<String> {
    let describe = |(node, report): (NodeId, MissingComponents)| {
        let compiling = report.compiling;
        describe_failure(node, &report).or_else(|| {
            (compiling > 0).then(|| format!("node {node} is still compiling {compiling} workload(s)"))
        })
    };
    collect(server, view).await.into_iter().filter_map(describe).collect()
}

async fn collect(server: &NodeServer, view: &View) -> Vec<(NodeId, MissingComponents)> {
    let replies = missing::collect(server, view).await;
    replies.into_iter().filter_map(|(node, reply)| Some((node, reply.ok()?))).collect()
}

fn describe_failure(node: NodeId, report: &MissingComponents) -> Option<String> {
    let others = match (report.failed as usize).saturating_sub(report.failed_workloads.len()) {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    (report.failed > 0).then(|| {
        let (workloads, error) = (report.failed_workloads.join(", "), sanitize(&report.error));
        format!("node {node} cannot run {workloads}{others}: {error}")
    })
}
