//! Reports on builds and format levels: which build each node runs, and which nodes hold back the next level.

use std::collections::BTreeMap;

use shardloom_api::nodes::Build;
use shardloom_api::status::Formats;
use shardloom_cluster::control_log::builds::{MemberBuild, describe_blockers};
use shardloom_cluster::formats::highest;
use shardloom_sharding::ids::NodeId;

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

/// Returns a node's build, if the node reported one.
pub fn build_row(build: Option<&MemberBuild>) -> Option<Build> {
    match build {
        Some(MemberBuild::Reported(build)) => {
            Some(Build { version: Some(build.version.clone()), formats: build.highest.0 })
        }
        Some(MemberBuild::Unreachable) | None => None,
    }
}
