//! Warnings about a running cluster: too few nodes, full disks, quarantines and missing labels.

use std::collections::{BTreeMap, BTreeSet};

use shardloom_api::nodes::NodeState;
use shardloom_cluster::ClusterHandle;
use shardloom_control::level::FormatLevel;
use shardloom_control::{AccessToken, ControlState, Fences, WorkloadSecrets};
use shardloom_protocol::admission::AuthMode;
use shardloom_sharding::ids::NodeId;

use super::inherited::is_unnamed;
use super::remedies::sanitize;
use super::{Member, View};

/// The format level of the first release in which not every token may call a workload with `--callers token`.
const NARROWER_TOKENS: FormatLevel = FormatLevel(12);

/// Warns if there are too few nodes for the configured number of replicas.
pub(crate) fn too_few_nodes(required_count: usize, possible: usize) -> Option<String> {
    (possible < required_count).then(|| {
        format!(
            "{required_count} replicas configured, but only {possible} can be placed: add nodes or lower the \
             `replicas` setting"
        )
    })
}

/// Returns a warning for each node with a full disk. The warning for this node includes sizes.
pub(crate) fn full_disks(cluster: &ClusterHandle, full_nodes: &BTreeSet<NodeId>) -> Vec<String> {
    let warning = |node: &NodeId| {
        let impact = "its shards move to nodes with free space, it accepts no new replicas, and writes to \
             shards that it still owns fail with disk-full";
        let space = cluster.space();
        let (marks, mib) = (space.marks(), |bytes: u64| bytes >> 20);
        let advice = match *node == cluster.me() {
            true => format!(
                "Enlarge the file system, erase objects or delete unrelated files until {} MiB is free in {}. \
                 Do not delete files from the data directory",
                mib(marks.high_bytes),
                space.dir().display()
            ),
            false => "Enlarge its file system. Do not delete files from the data directory".to_owned(),
        };
        format!(
            "the disk of node {node} is full: {impact}. {advice}. The node recovers automatically once it has \
             free space and free inodes"
        )
    };
    full_nodes.iter().map(warning).collect()
}

/// Warns about workloads whose hostname now belongs to a node that joined later.
pub(crate) fn host_conflicts(view: &View) -> Vec<String> {
    let conflicts =
        view.hosts.iter().filter_map(|(host, name)| Some((host, name, view.member_with_host(host)?)));
    let warnings = conflicts.map(|(host, name, node)| {
        format!(
            "{name} was deployed with --host {host}, but that hostname now routes to node {node} instead: \
             redeploy {name} with another --host"
        )
    });
    warnings.collect()
}

/// Warns about each `invoke:` grant for a workload that is not deployed.
pub(crate) fn missing_gateway_targets(view: &View) -> Vec<String> {
    let missing = view.invokers.iter().filter(|(target, _)| !view.workloads.contains_key(*target));
    let pairs = missing.flat_map(|(target, gateways)| gateways.iter().map(move |gateway| (gateway, target)));
    pairs
        .map(|(gateway, target)| format!("the gateway {gateway} calls {target}, which is not deployed"))
        .collect()
}

/// Explains why a workload cannot run, if a restore has left secrets without a value.
pub(crate) fn missing_secret(workload: &str, secrets: &WorkloadSecrets) -> Option<String> {
    let name = secrets.missing().next()?;
    let owner = secrets.by_name[name].inherited_from.as_deref().unwrap_or(workload);
    Some(format!(
        "{workload} cannot run, because its backup names the secret {name:?} but has no value for it: run \
         `shardloom secrets set {owner} {name}`, or remove the secret if it is no longer needed"
    ))
}

/// Names the tokens that could call a protected workload before this release, until the upgrade leaves the
/// retained events.
pub(crate) fn tokens_that_could_call(state: &ControlState, view: &View) -> Vec<String> {
    let upgraded_at = match state.level() >= NARROWER_TOKENS {
        true => state.events.raised_to(NARROWER_TOKENS).unwrap_or(0),
        false => u64::MAX,
    };
    let old_tokens = Vec::from_iter(state.access.iter().filter(|(_, token)| token.since < upgraded_at));
    let names = |has_lost: &dyn Fn(&AccessToken, &String) -> bool| {
        let protected =
            || view.workloads.values().filter(|workload| workload.spec.callers == AuthMode::Token);
        let tokens = old_tokens.iter().filter(|(_, token)| protected().any(|one| has_lost(token, &one.name)));
        Some(Vec::from_iter(tokens.map(|(name, _)| *name)).join(", ")).filter(|names| !names.is_empty())
    };
    let readers = names(&|token, workload| !token.role.may_call() && token.limits.covers(workload)).map(|names| {
        format!(
            "since 0.3.0, these `reader` tokens cannot call workloads: {names}. Give a `caller` token to any client \
             that calls with one. Replacing the tokens removes this warning"
        )
    });
    let unnamed = names(&|token, workload| {
        token.role.may_call() && is_unnamed(token) && view.invokers.contains_key(workload)
    });
    let unnamed = unnamed.map(|names| {
        format!(
            "since 0.3.0, these tokens cannot call the workloads behind a gateway: {names}. Give any client that \
             does so a token with --workload. Replacing the tokens removes this warning"
        )
    });
    readers.into_iter().chain(unnamed).collect()
}

/// Returns a warning for each quarantined node.
pub(crate) fn quarantines(members: &BTreeMap<NodeId, Member>) -> impl Iterator<Item = String> {
    members.iter().filter_map(|(node, member)| {
        let reason = sanitize(member.quarantine.as_deref()?);
        Some(format!(
            "node {node} is quarantined: {reason}. It keeps its replicas and its vote, but cannot own \
             shards. Check its log, fix the cause and run `shardloom node release {node}`. To retire the \
             node instead, run `shardloom node drain {node}`"
        ))
    })
}

/// Warns about nodes that own no shards because they lack required labels, or that the requirement is ignored
/// because no node meets it.
pub(crate) fn labels_missing(state: &ControlState, members: &BTreeMap<NodeId, Member>) -> Option<String> {
    let required_labels: Vec<String> = state.exclusions.required().map(|label| label.to_string()).collect();
    let live_members = || members.iter().filter(|(_, member)| matches!(member.state, NodeState::Live));
    let excluded_nodes: Vec<String> = live_members()
        .filter(|(_, member)| !member.missing_labels.is_empty())
        .map(|(node, _)| node.to_string())
        .collect();
    let required_labels = sanitize(&required_labels.join(", "));
    match (excluded_nodes.len(), live_members().count()) {
        (0, _) => None,
        (excluded_nodes, all) if excluded_nodes == all => Some(format!(
            "no live node has all the labels that workloads require ({required_labels}), so nodes without them own \
             shards. Start a node with these labels (`--label`), or redeploy the workload with \
             `--clear require-label`"
        )),
        (count, _) => Some(format!(
            "{count} node(s) lack required labels and will not own shards while other nodes can: {}. Owners \
             need {required_labels}",
            excluded_nodes.join(", ")
        )),
    }
}

/// Returns a warning for each write fence, so that none is forgotten.
pub fn fences(fences: &Fences) -> impl Iterator<Item = String> {
    let cluster = fences.cluster.map(|_| ("the cluster", "--cluster"));
    let workloads = fences.workloads.keys().map(|name| (name.as_str(), name.as_str()));
    cluster.into_iter().chain(workloads).map(|(subject, argument)| {
        format!(
            "{subject} is fenced: writes fail, and timers and messages wait. To allow writes, run \
             `shardloom unfence {argument}`"
        )
    })
}

/// Warns about the nodes without a zone, if others have one.
pub(crate) fn zones_missing(state: &ControlState) -> impl Iterator<Item = String> {
    let uses_zones = state.members.values().any(|member| !member.zone.is_empty());
    state.members.values().filter(move |member| uses_zones && member.zone.is_empty()).map(|member| {
        let effect = if state.is_unused_without_zone(member) {
            "it gets no replicas"
        } else {
            "two replicas of a shard may share a zone"
        };
        format!("node {} has no zone although others do, so {effect}: restart it with --zone", member.node)
    })
}
