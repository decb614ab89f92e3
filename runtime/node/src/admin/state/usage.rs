//! Finds out whether a workload has state on any shard. A deploy must know this before it changes key
//! placement.

use std::time::Duration;

use shardloom::access::{ClusterAction, Identity, check_access};
use shardloom::cluster::coverage::{ShardCoverage, query_live_nodes};
use shardloom::cluster::peers::RpcError;
use shardloom::problem::{Code, Problem};
use shardloom::view::{View, Workload};
use shardloom_control::operations::SetMovable;
use shardloom_control::{ControlCommand, MoveKeys};
use shardloom_objects::rows::HISTORY_HEADS;
use shardloom_protocol::key_from::KeyFrom;
use shardloom_protocol::layout::{DEFAULT_POOLS, LayoutRef};
use shardloom_protocol::peer::rpc;
use shardloom_protocol::placement::KeyPlacement;
use shardloom_protocol::workload::{StateScope, WorkloadKind, WorkloadSpec};
use shardloom_sharding::ids::{NodeId, ShardId};
use shardloom_transport::TrafficClass;
use tokio::time::Instant;

use crate::server::NodeServer;

/// Timeout for an owner to report its state sizes.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of shards listed in an error. The rest are only counted.
const LISTED_MAX: usize = 5;

/// A workload's state usage across all shards.
pub struct StateUsage {
    /// Shards on which the workload has state.
    pub with_state: Vec<ShardId>,
    /// Total size of the keys and values.
    pub bytes: u64,
    /// Shards that could not be checked.
    pub unknown: Vec<ShardId>,
}

/// Checks that `spec` would not make existing state unreachable by changing key placement, such as the shard
/// function or the key source. A new function that [can be compared](is_comparable) passes, because it is
/// checked when it is committed.
///
/// Fails with `refused` if it would, and with `not-confirmed` if some shards cannot be checked now.
pub async fn check_placement(server: &NodeServer, name: &str, spec: &WorkloadSpec) -> Result<(), Problem> {
    if is_comparable(&server.cluster.view(), name, spec) {
        return Ok(());
    }
    check_no_state(server, name, spec, 0).await
}

/// Returns whether the workload uses object scope, and `spec` changes no part of its placement but the shard
/// function.
pub fn is_comparable(view: &View, name: &str, spec: &WorkloadSpec) -> bool {
    current_placement(view, name).is_some_and(|current| current.is_comparable_with(spec.placement()))
}

/// Like [`check_placement`], but the check holds until `change` takes effect: a write by the workload in the
/// meantime causes the change to be rejected. Returns the command to write instead of `change`.
pub async fn guard_placement_change(
    server: &NodeServer,
    name: &str,
    spec: &WorkloadSpec,
    change: ControlCommand,
) -> Result<ControlCommand, Problem> {
    let view = server.cluster.view();
    if placement_change(&view, name, spec).is_none() {
        return Ok(change);
    }
    let movable = ControlCommand::SetMovable(SetMovable { name: name.to_owned(), movable: true });
    let authorization = check_access(&Identity::Node(view.this_node), ClusterAction::PinKeys, &view.access)?;
    let movable_since = server.cluster.write(&authorization, movable).await?.index;
    check_no_state(server, name, spec, movable_since).await?;
    Ok(ControlCommand::MoveKeys(Box::new(MoveKeys { movable_since, change })))
}

/// Checks that the workload has no state if `spec` changes key placement. Each owner must first apply the
/// control log up to `since_index`.
async fn check_no_state(
    server: &NodeServer,
    name: &str,
    spec: &WorkloadSpec,
    since_index: u64,
) -> Result<(), Problem> {
    let view =
        server.cluster.view_when(|view| view.applied >= since_index, Instant::now() + REPLY_TIMEOUT).await;
    let Some((before, after)) = placement_change(&view, name, spec) else { return Ok(()) };
    let StateUsage { with_state, unknown, .. } = collect_usage_since(server, &view, name, since_index).await;
    if !with_state.is_empty() {
        let advice = advice(&view, name, spec);
        return Err(Problem::new(
            Code::Refused,
            format!(
                "{name} has state on {}: changing from {before} to {after} would make that state \
                 unreachable. Nothing was changed. {advice}",
                format_shards(&with_state),
            ),
        ));
    }
    if !unknown.is_empty() {
        return Err(Problem::new(
            Code::NotConfirmed,
            format!(
                "{name} can change from {before} to {after} only if it has no state, and {} could not be \
                 checked. Nothing was changed. Deploy again when `shardloom status` shows that all shards \
                 are served",
                format_shards(&unknown)
            ),
        ));
    }
    Ok(())
}

/// Explains how to proceed when state prevents a change of placement.
fn advice(view: &View, name: &str, spec: &WorkloadSpec) -> String {
    if spec.is_gateway() {
        return format!(
            "Check that {name} is the gateway's name. If so, and a mistaken deploy wrote that state, delete it \
             with `shardloom undeploy {name} --delete-state`, set the secrets of {name} again, and deploy the \
             gateway. Other workloads keep their state"
        );
    }
    let current = current_placement(view, name);
    let has_shard_scope = current.is_some_and(|current| current.state_scope == StateScope::Shard);
    let advice = if has_shard_scope && spec.state_scope == StateScope::Object {
        "To convert its state to object scope, see `shardloom to-objects --help`"
    } else if has_shard_scope
        && current.is_some_and(|current| current.layout.shard_function != spec.shard_function)
    {
        "With shard scope, rows do not record the keys that they belong to, so not even a rebuilt function \
         can be checked against them. Omit the shard function to keep the current one, deploy under another \
         name, or convert the workload to object scope (`shardloom to-objects --help`)"
    } else if is_comparable(view, name, spec) {
        "Once all nodes are upgraded, a function that moves no object is accepted. Until then, omit the \
         shard function to keep the current one"
    } else {
        "Keep the previous setting, or deploy under another name"
    };
    advice.to_owned()
}

/// Returns the key source of the workload's most recent HTTP component. A shard handler gets its keys from
/// the caller, so deploying one does not change where those keys are. A gateway has no keys, so it does not
/// count.
fn last_key_from<'a>(view: &View, workload: &'a Workload) -> Option<&'a KeyFrom> {
    let last_erasure = view.erasures.last(&workload.name);
    let later_versions = workload.retained.iter().rev().filter(|version| version.deployed > last_erasure);
    later_versions
        .filter(|version| !version.spec.is_gateway())
        .find_map(|version| version.spec.placement().key_from)
}

/// Returns the placement of a workload's state, even if the workload is undeployed. Returns `None` if the
/// name is new or its state was deleted.
pub fn current_placement<'a>(view: &'a View, name: &str) -> Option<KeyPlacement<'a>> {
    Some(match view.workloads.get(name) {
        Some(workload) => {
            let placement = workload.spec.placement();
            KeyPlacement {
                key_from: placement.key_from.or_else(|| last_key_from(view, workload)),
                ..placement
            }
        }
        None => KeyPlacement {
            layout: LayoutRef {
                shard_function: *view.undeployed_shard_functions.get(name)?,
                pools: view.undeployed_pools.get(name).unwrap_or(&DEFAULT_POOLS),
            },
            key_from: view.undeployed_key_sources.get(name),
            state_scope: view.undeployed_scope(name),
        },
    })
}

/// Describes the current key placement and the one that `spec` would use. Returns `None` if no key would
/// move.
fn placement_change(view: &View, name: &str, spec: &WorkloadSpec) -> Option<(String, String)> {
    let (before, after) = (current_placement(view, name)?, spec.placement());
    if before.is_compatible_with(after) {
        return None;
    }
    let describe = |placement: KeyPlacement<'_>| {
        if [before, after].iter().any(|placement| placement.kind() == WorkloadKind::Gateway) {
            let is_gateway = placement.kind() == WorkloadKind::Gateway;
            return if is_gateway { "a gateway" } else { "a workload with keys" }.to_owned();
        }
        if before.layout.shard_function != after.layout.shard_function {
            return match placement.layout.shard_function {
                Some(digest) => format!("the shard function {digest}"),
                None => "the built-in shard function".to_owned(),
            };
        }
        if before.layout.pools != after.layout.pools {
            return placement.layout.pools.to_string();
        }
        if before.state_scope != after.state_scope {
            return format!("`--state-scope {}`", placement.state_scope);
        }
        placement.key_from.map_or_else(String::new, |key_from| format!("`--key-from {key_from}`"))
    };
    Some((describe(before), describe(after)))
}

/// Formats the number of shards, followed by the first few IDs.
pub fn format_shards(shards: &[ShardId]) -> String {
    let ids: Vec<String> = shards.iter().take(LISTED_MAX).map(ToString::to_string).collect();
    let suffix = if shards.len() > LISTED_MAX { ", ..." } else { "" };
    format!("{} shard(s) ({}{suffix})", shards.len(), ids.join(", "))
}

/// Collects a workload's state usage from every owner. Waits for moving shards.
pub async fn collect_usage(server: &NodeServer, view: &View, name: &str) -> StateUsage {
    collect_usage_since(server, view, name, 0).await
}

/// Like [`collect_usage`], but counts only owners that have applied the control log up to `since_index`.
async fn collect_usage_since(server: &NodeServer, view: &View, name: &str, since_index: u64) -> StateUsage {
    let mut coverage = ShardCoverage::new(view.shards_of(name));
    let mut with_state = Vec::new();
    let mut total_bytes = 0;
    loop {
        let view = &server.cluster.view();
        let fetch = |node| fetch_sizes(server, view, node, name, since_index);
        for (node, sizes) in query_live_nodes(&server.cluster, fetch).await {
            for (shard, bytes) in sizes {
                if view.map.owner(shard) == Some(node) && coverage.add(&[shard]) && bytes > 0 {
                    with_state.push(shard);
                    total_bytes += bytes;
                }
            }
        }
        if !coverage.wait_for_retry().await {
            break;
        }
    }
    with_state.sort_unstable();
    StateUsage { with_state, bytes: total_bytes, unknown: coverage.into_missing() }
}

async fn fetch_sizes(
    server: &NodeServer,
    view: &View,
    node: NodeId,
    name: &str,
    since_index: u64,
) -> Vec<(ShardId, u64)> {
    if node == view.this_node && view.applied >= since_index {
        return local_sizes(server, name).await;
    }
    request_sizes(server, node, name, since_index).await.unwrap_or_else(|error| {
        tracing::warn!(%node, %error, "failed to get workload state usage from node");
        Vec::new()
    })
}

/// Returns no sizes if the node does not apply the control log up to `since_index` in time.
async fn request_sizes(
    server: &NodeServer,
    node: NodeId,
    name: &str,
    since_index: u64,
) -> Result<Vec<(ShardId, u64)>, RpcError> {
    let (class, deadline) = (TrafficClass::Control, Instant::now() + REPLY_TIMEOUT);
    let wait_ms = u32::try_from(REPLY_TIMEOUT.as_millis()).unwrap_or(u32::MAX);
    let await_applied = rpc::AwaitApplied { index: since_index, wait_ms };
    if since_index > 0 && server.rpc_with_relay(node, class, await_applied, deadline).await? < since_index {
        return Ok(Vec::new());
    }
    server.rpc_with_relay(node, class, rpc::StateSizes(name.to_owned()), deadline).await
}

/// Returns the workload's state size on each shard that this node serves. A size is nonzero exactly if the
/// shard has a row.
pub async fn local_sizes(server: &NodeServer, name: &str) -> Vec<(ShardId, u64)> {
    let view = server.cluster.view();
    let mut sizes = Vec::new();
    for shard in view.map.shards() {
        sizes.extend(local_size(server, shard, name).map(|bytes| (shard, bytes)));
        // Each scan may read from disk.
        tokio::task::yield_now().await;
    }
    sizes
}

/// Checks for an actual row, because the recorded size may be wrong if it was written by a build in which
/// calls of one workload overlapped.
fn local_size(server: &NodeServer, shard: ShardId, name: &str) -> Option<u64> {
    let state = server.cluster.state(shard, server.cluster.serving_epoch(shard)?)?;
    let mut first = state.scan(name, &[], None, 2, usize::MAX).ok()?;
    // The row that turns history on belongs to no key.
    first.retain(|(row, _)| row[..] != HISTORY_HEADS);
    Some(if first.is_empty() { 0 } else { state.bytes(name).max(1) })
}
