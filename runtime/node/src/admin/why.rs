//! `GET /v1/shards/{shard}/why`: explains a shard's placement and, if applicable, why it is not served.

use std::sync::Arc;

use shardloom::cluster::history::PlacementExplanation;
use shardloom::problem::{Code, Problem};
use shardloom::view::View;
use shardloom_api::entry_time::Entry;
use shardloom_api::shards::ShardState;
use shardloom_api::why::{self as api, Proposed, Replica, ShardChange, ShardReason, Why};
use shardloom_control::{ChangeReason, EpochChange};
use shardloom_sharding::ids::{NodeId, ShardId};
use shardloom_sharding::protocol::control::Assignment;
use shardloom_sharding::protocol::quorum::{seal_quorum, write_quorum};
use shardloom_sharding::protocol::timing::Timing;
use shardloom_sharding::route::HandoverStatus;

use super::node_ids::{format_node_id, format_node_ids};
use super::status::endpoints::shard_state;
use crate::admin::status::damaged_replicas::DamagedReplicas;
use crate::admin::status::{missing_components, serving};
use crate::ingress::admin_request::AdminRequest;
use crate::server::NodeServer;

/// `GET /v1/shards/{shard}/why`
pub async fn why(server: Arc<NodeServer>, request: AdminRequest) -> Result<Why, Problem> {
    let view = server.cluster.view();
    let shard = request.parameter;
    let number: Option<u32> = shard.parse().ok().filter(|number| *number < view.shard_count());
    let unknown = || {
        let detail = format!("{shard:?} is not a shard: shards are numbered 0 to {}", view.shard_count() - 1);
        Problem::new(Code::BadRequest, detail)
    };
    let shard = ShardId(number.ok_or_else(unknown)?);
    let (served_flags, damaged, missing_components) = tokio::join!(
        serving::collect(&server, &view),
        DamagedReplicas::collect(&server, &view),
        missing_components::describe_nodes(&server, &view)
    );
    let state = shard_state(&view, &served_flags, &damaged, shard);
    let explanation = server.cluster.explain_placement(shard);
    let replicas: Vec<NodeId> = view.map.replicas(shard).map(|replica| replica.node).collect();
    let to_api_change = |change: &EpochChange| ShardChange {
        entry: Entry::new(change.index, server.entry_time(change.index)),
        epoch: change.epoch.0,
        from: change.from.map(format_node_id),
        to: change.to.map(format_node_id),
        gained: format_node_ids(change.gained.iter().copied()),
        lost: format_node_ids(change.lost.iter().copied()),
        reasons: change.reasons.iter().map(to_api_reason).collect(),
    };
    Ok(Why {
        shard: shard.0,
        state,
        owner: view.map.owner(shard).map(format_node_id),
        epoch: view.map.epoch(shard).0,
        weight: weight(&view, shard),
        pool: view.pool_name(shard).to_owned(),
        replicas_wanted: view.replicas_of(shard),
        replicas: replicas.iter().map(|node| replica_row(&view, shard, *node)).collect(),
        live_nodes: format_node_ids(view.live_nodes()),
        pending: explanation
            .pending
            .as_ref()
            .map(|pending| proposal_row(pending, &explanation.pending_reasons)),
        not_served: (state != ShardState::Served)
            .then(|| explain_not_served(&view, shard, &explanation, &replicas)),
        missing_components,
        history: explanation.history.iter().map(to_api_change).collect(),
    })
}

fn weight(view: &View, shard: ShardId) -> u32 {
    view.weights.as_ref().and_then(|weights| weights.get(shard.index())).copied().unwrap_or(1)
}

fn replica_row(view: &View, shard: ShardId, node: NodeId) -> Replica {
    let member = view.members.get(&node);
    let owned_shards = view.map.shards().filter(|shard| view.map.owner(*shard) == Some(node));
    Replica {
        node: format_node_id(node),
        owner: view.map.owner(shard) == Some(node),
        state: member.map(|member| member.state),
        quarantine: member.and_then(|member| member.quarantine.clone()),
        lacks_labels: member.map(|member| member.missing_labels.clone()),
        zone: member.map(|member| member.zone.clone()),
        capacity: member.map(|member| member.capacity),
        weight_owned: owned_shards.map(|shard| u64::from(weight(view, shard))).sum(),
    }
}

fn proposal_row(pending: &Assignment, reasons: &[ChangeReason]) -> Proposed {
    Proposed {
        epoch: pending.epoch.0,
        owner: pending.owner.map(format_node_id),
        replicas: format_node_ids(pending.replicas.iter().map(|replica| replica.node)),
        reasons: reasons.iter().map(to_api_reason).collect(),
    }
}

/// Converts a reason to its API form: a code from a fixed set, the node concerned and a human-readable text.
fn to_api_reason(reason: &ChangeReason) -> api::Reason {
    let (reason, node, text) = match reason {
        ChangeReason::First => (ShardReason::First, None, "it had no owner before".to_owned()),
        ChangeReason::Repaired => {
            (ShardReason::Repaired, None, "an operator accepted the loss of data".to_owned())
        }
        ChangeReason::Removed(node) => (ShardReason::Removed, Some(node), format!("node {node} was removed")),
        ChangeReason::Draining(node) => {
            (ShardReason::Draining, Some(node), format!("node {node} was draining"))
        }
        ChangeReason::Silent(node) => {
            (ShardReason::Silent, Some(node), format!("node {node} had lost its lease"))
        }
        ChangeReason::Leaving(node) => {
            (ShardReason::Leaving, Some(node), format!("node {node} was shutting down"))
        }
        ChangeReason::Full(node) => {
            (ShardReason::Full, Some(node), format!("the disk of node {node} was full"))
        }
        ChangeReason::NewDisk(node) => {
            (ShardReason::NewDisk, Some(node), format!("node {node} rejoined with a new disk"))
        }
        ChangeReason::Newcomer(node) => {
            (ShardReason::Newcomer, Some(node), format!("node {node} had no shards yet"))
        }
        ChangeReason::TooFew => (ShardReason::TooFew, None, "it had too few replicas".to_owned()),
        ChangeReason::TooMany => (ShardReason::TooMany, None, "it had too many replicas".to_owned()),
        ChangeReason::Levelled => {
            (ShardReason::Levelled, None, "load was rebalanced across nodes and zones".to_owned())
        }
        ChangeReason::Quarantined(node) => {
            (ShardReason::Quarantined, Some(node), format!("node {node} was quarantined"))
        }
        ChangeReason::LabelMissing(node) => {
            let text = format!("node {node} lacked a label that the pool or a workload requires");
            (ShardReason::LabelMissing, Some(node), text)
        }
        ChangeReason::ComponentMissing(node) => {
            let text = format!("node {node} had not compiled the component of a deployed workload");
            (ShardReason::ComponentMissing, Some(node), text)
        }
        ChangeReason::Anew => {
            let text = "its owner had restarted, or the previous change had stalled";
            (ShardReason::Anew, None, text.to_owned())
        }
    };
    api::Reason { reason, node: node.copied().map(format_node_id), text }
}

/// Explains what an unserved shard is waiting for and what the operator can do.
fn explain_not_served(
    view: &View,
    shard: ShardId,
    reason: &PlacementExplanation,
    replicas: &[NodeId],
) -> String {
    let join_ids =
        |nodes: Vec<NodeId>| nodes.iter().map(NodeId::to_string).collect::<Vec<String>>().join(", ");
    let unreachable: Vec<NodeId> = replicas.iter().copied().filter(|node| !view.is_live(*node)).collect();
    let live = replicas.len() - unreachable.len();
    if view.leader.is_none() {
        return "the cluster has no leader, so leases expire and the shard map cannot change: start a \
            majority of the voters"
            .to_owned();
    }
    let (replica_count, quorum) = (replicas.len(), write_quorum(replicas.len()));
    if live < quorum && live >= seal_quorum(replica_count).max(1) {
        return format!(
            "{live} of its {replica_count} replicas are reachable, but it needs {quorum}: restart {}, or wait: the \
             shard continues without replicas that have been unreachable for {} s",
            join_ids(unreachable),
            Timing::DEFAULT.shrink_after.as_secs()
        );
    }
    if live < quorum && replica_count > 0 {
        return format!(
            "{live} of its {replica_count} replicas are reachable, but it needs {quorum}: restart {}; if that is not \
             possible, `shardloom repair shards` shows what can be recovered",
            join_ids(unreachable)
        );
    }
    if let Some(pending) = &reason.pending {
        let next_owner = pending.owner.map(|node| node.to_string()).unwrap_or_default();
        return match view.unsettled.get(&shard) {
            Some(HandoverStatus::Unavailable) => format!(
                "the move to node {next_owner} (epoch {}) is waiting for unreachable replicas: restart {}",
                pending.epoch,
                join_ids(unreachable)
            ),
            _ => format!(
                "it is being handed over to node {next_owner} in epoch {}: wait for the replicas to seal it and \
                 the new owner to recover its log",
                pending.epoch
            ),
        };
    }
    match view.map.owner(shard) {
        None => "it has never had an owner: wait for the initial shard map".to_owned(),
        Some(owner) if !view.is_live(owner) => {
            format!(
                "its owner, node {owner}, is unreachable: the leader will reassign the shard when the \
                 lease expires"
            )
        }
        Some(owner) => {
            format!(
                "its owner, node {owner}, is recovering its state or waiting for a lease; no action is needed"
            )
        }
    }
}
