//! Reports on builds and format levels: which build each node runs, and which nodes hold back the next level.

use std::collections::BTreeMap;

use shardloom_api::nodes::Build;
use shardloom_api::status::Formats;
use shardloom_cluster::control_log::builds::{MemberBuild, describe_blockers};
use shardloom_cluster::control_log::writer::LEVEL_RAISE_TIMEOUT;
use shardloom_cluster::formats::highest;
use shardloom_control::FormatLevel;
use shardloom_sharding::ids::NodeId;
use tokio::time::Instant;

use super::ClusterClient;
use crate::view::View;

/// Returns the builds of all members. Members that are not live are skipped, because a request to them would
/// wait for its full timeout.
pub async fn collect_builds(cluster: &ClusterClient, view: &View) -> BTreeMap<NodeId, MemberBuild> {
    let mut builds = cluster.handle.builds().fetch(view.live_nodes().collect()).await;
    for node in view.members.keys() {
        builds.entry(*node).or_insert(MemberBuild::Unreachable);
    }
    builds
}

/// Returns the cluster's format level, the highest level that this build can read, and the nodes that hold it
/// back.
pub fn format_status(view: &View, builds: &BTreeMap<NodeId, MemberBuild>) -> Formats {
    let waits_for =
        if view.format_level < highest() { describe_blockers(builds, highest()) } else { Vec::new() };
    Formats { level: view.format_level.0, readable: highest().0, waits_for }
}

/// Waits until the cluster reaches a format level, which happens seconds after its last node can read it.
/// Fails with a human-readable message if some nodes cannot.
pub async fn wait_for_level(cluster: &ClusterClient, level: FormatLevel) -> Result<(), String> {
    let deadline = Instant::now() + LEVEL_RAISE_TIMEOUT;
    let view = cluster.view();
    if view.format_level >= level {
        return Ok(());
    }
    let waits_for = describe_blockers(&collect_builds(cluster, &view).await, level);
    if waits_for.is_empty()
        && cluster.view_when(|view| view.format_level >= level, deadline).await.format_level >= level
    {
        return Ok(());
    }
    let now = cluster.view().format_level;
    let message = format!(
        "this feature requires format {level}, but the cluster is at {now} until all of its nodes are \
         upgraded"
    );
    Err(if waits_for.is_empty() { message } else { format!("{message}: {}", waits_for.join(", ")) })
}

/// Returns a node's build, if the node reported one.
pub fn build_row(build: Option<&MemberBuild>) -> Option<Build> {
    match build {
        Some(MemberBuild::Reported(build)) => {
            Some(Build { version: Some(build.version.clone()), formats: build.highest.0 })
        }
        Some(MemberBuild::Unreachable) | None => None,
    }
}
