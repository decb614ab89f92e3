//! This node's view of the cluster: `/v1/status`, `/v1/nodes`, `/v1/shards`, `/v1/moves` and `/v1/endpoints`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use shardloom::cluster::{builds, tolerance};
use shardloom::problem::Problem;
use shardloom::view::{Member, View, Workload, remedies};
use shardloom_api::entry_time::Since;
use shardloom_api::moves::{Move, MoveProgress, MoveState, Moves};
use shardloom_api::nodes::{Address, Node, NodeRole, NodeState};
use shardloom_api::shards::{Load, Shard, ShardQuery, ShardState};
use shardloom_api::status::{Canary, ShardTotals, Status};
use shardloom_api::tolerance::{FaultTolerance, removal_warning};
use shardloom_cluster::clock;
use shardloom_cluster::control_log::builds::MemberBuild;
use shardloom_cluster::leadership::inputs::MovesSummary;
use shardloom_control::TokenRole;
use shardloom_host::ShardLoad;
use shardloom_sharding::ids::{NodeId, ShardId};
use shardloom_sharding::protocol::leader::{MoveStatus, MoveStep};
use shardloom_sharding::route::HandoverStatus;

use crate::admin::backup::operation_endpoints::summarize;
use crate::admin::backup::restore;
use crate::admin::node_ids::{format_node_id, format_node_ids};
use crate::admin::plans::endpoints as plans;
use crate::admin::status::damaged_replicas::DamagedReplicas;
use crate::admin::status::{
    function_alarms, health, missing_components, move_progress, replication, serving, skew, state_limit,
    store_limits,
};
use crate::admin::weigh::{self, WeigherChoice};
use crate::admin::{certificates, operations};
use crate::ingress::admin_request::{AdminRequest, redact_values};
use crate::objects::{history, messages, timers};
use crate::server::NodeServer;

/// `GET /v1/status`
pub async fn status(server: Arc<NodeServer>, request: AdminRequest) -> Result<Status, Problem> {
    let view = server.cluster.view();
    let (
        served_flags,
        progress,
        component_warnings,
        functions,
        builds,
        replication_warnings,
        clocks,
        timers,
        messages,
        state_limit_warnings,
        history_warnings,
        skew_warnings,
        damaged,
    ) = tokio::join!(
        serving::collect(&server, &view),
        move_progress::fetch(&server, &view),
        missing_components::collect_warnings(&server, &view),
        function_alarms::collect_warnings(&server, &view, request.may_see_keys()),
        builds::collect_builds(&server.cluster, &view),
        replication::collect_warnings(&server, &view),
        server.clocks.skew_warning(&server.cluster, &view),
        timers::warnings::collect(&server, &view),
        messages::warnings::collect(&server, &view),
        state_limit::collect_warnings(&server, &view),
        history::collect_warnings(&server, &view),
        skew::collect_warnings(&server, &view),
        DamagedReplicas::collect(&server, &view)
    );
    let alarms = component_warnings
        .into_iter()
        .chain(weigher_alarm(&view, request.role))
        .chain(restore::warning(&view));
    let alarms = alarms
        .chain(operations::warnings(&view))
        .chain(functions)
        .chain(replication_warnings)
        .chain(clocks)
        .chain(timers)
        .chain(messages.iter().map(|warning| request.redact_keys(warning)))
        .chain(state_limit_warnings)
        .chain(history_warnings)
        .chain(skew_warnings)
        .chain(store_limits::warnings(view.this_node, &server.cluster.figures()))
        .chain(server.certificate.warning(&view));
    let responders = responding_nodes(&view, &builds);
    let leader = health::leader(&view, &responders);
    let assessment = tolerance::assess_without(&server.cluster, &view, leader.is_some(), damaged.iter());
    let mut shards = ShardTotals { total: view.shard_count(), ..ShardTotals::default() };
    for shard in view.map.shards() {
        let state = shard_state(&view, &served_flags, &damaged, shard);
        shards.served += u32::from(state == ShardState::Served);
        shards.unavailable += u32::from(state == ShardState::Unavailable);
        let intact_replicas = view.map.replicas(shard).len() - damaged.count(shard);
        shards.under_replicated += u32::from(intact_replicas < view.replicas_of(shard) as usize);
    }
    let (health, health_warnings) =
        health::check(&view, &responders, &assessment, &damaged, shards, clock::now());
    let warnings: Vec<String> =
        health_warnings.into_iter().chain(view.warnings.iter().cloned()).chain(alarms).collect();
    let rotation = server.cluster.certificates().rotation;
    Ok(Status {
        cluster_id: view.cluster_id.to_string(),
        health,
        epoch: view.epoch().0,
        term: view.term.0,
        leader: leader.map(format_node_id),
        last_election_seconds_ago: view.elected.map(|elected_at| clock::now().since(elected_at).as_secs()),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        answered_by: Some(view.this_node.to_string()),
        formats: Some(builds::format_status(&view, &builds)),
        shard_count: view.shard_count(),
        pools: crate::admin::pools::rows(&view),
        replicas: view.replicas,
        replicas_possible: Some(view.replicas_possible),
        fault_tolerance: Some(FaultTolerance::from(&assessment.tolerance)),
        levelling: plans::to_api_rebalancing(view.settings.rebalancing()),
        moves: move_list(&view.moves, progress),
        certificate_rotation: rotation.map(|rotation| certificates::rotation_row(&server, &rotation, &view)),
        nodes: node_list(&view, &builds),
        shards,
        workloads: view.workloads.len(),
        canaries: view.workloads.values().filter_map(|workload| canary_row(&server, workload)).collect(),
        operations: view.operations.running().map(summarize).collect(),
        fences: (&view.fences).into(),
        last_backup_unix_ms: view.last_backup_unix_ms,
        remedies: remedies::extract(&warnings),
        warnings,
    })
}

fn weigher_alarm(view: &View, role: TokenRole) -> Option<String> {
    let weigher = view.weigher.as_ref()?;
    let mut reason = remedies::sanitize(weigher.alarm.as_deref()?);
    redact_values(role, std::iter::once(&mut reason));
    Some(format!(
        "the weigher {} failed, so the previous weights remain in use: {reason}. It is retried every 30 \
         seconds. Test it with `shardloom weigher run --dry-run`, replace it with `shardloom weigher set`, \
         or remove it with `shardloom weigher unset`",
        WeigherChoice::from_digest(weigher.component)
    ))
}

/// Returns the status of the workload's canary, if it has one.
fn canary_row(server: &NodeServer, workload: &Workload) -> Option<Canary> {
    let canary = workload.canary.as_ref()?;
    let since = canary.workload.active_since_index;
    Some(Canary {
        workload: workload.name.clone(),
        version: canary.workload.version,
        share: canary.share.to_string(),
        shards: canary.shards.len(),
        since: Since::new(since, server.entry_time(since)),
    })
}

/// `GET /v1/nodes`
pub async fn nodes(server: Arc<NodeServer>, _: AdminRequest) -> Result<Vec<Node>, Problem> {
    let view = server.cluster.view();
    let builds = builds::collect_builds(&server.cluster, &view).await;
    Ok(node_list(&view, &builds))
}

/// Returns the nodes that responded to the build fan-out, including this node.
fn responding_nodes(view: &View, builds: &BTreeMap<NodeId, MemberBuild>) -> BTreeSet<NodeId> {
    let reachable = builds.iter().filter(|(_, build)| !matches!(build, MemberBuild::Unreachable));
    reachable.map(|(node, _)| *node).chain([view.this_node]).collect()
}

fn node_list(view: &View, builds: &BTreeMap<NodeId, MemberBuild>) -> Vec<Node> {
    let has_leader = health::leader(view, &responding_nodes(view, builds)).is_some();
    let row = |(node, member): (&NodeId, &Member)| {
        // Without a leader, nothing else marks a node as unreachable.
        let is_unreachable = !has_leader && matches!(builds.get(node), Some(MemberBuild::Unreachable));
        Node {
            id: format_node_id(*node),
            name: member.name.clone(),
            state: if is_unreachable { NodeState::Silent } else { member.state },
            role: if is_unreachable && member.role == NodeRole::Leader {
                NodeRole::Voter
            } else {
                member.role
            },
            http: member.http.clone(),
            peer: member.peer.clone(),
            zone: member.zone.clone(),
            capacity: member.capacity,
            labels: member.labels.clone(),
            quarantine: member.quarantine.clone(),
            lacks_labels: member.missing_labels.clone(),
            drained: Some(member.drained),
            removal_warning: None,
            shards_owned: view.map.owned(*node),
            shards_held: view.map.replica_count(*node),
            build: builds::build_row(builds.get(node)),
        }
    };
    let rows: Vec<Node> = view.members.iter().map(row).collect();
    let with_warning =
        |row: &Node| Node { removal_warning: removal_warning(&rows, view.replicas, &row.id), ..row.clone() };
    rows.iter().map(with_warning).collect()
}

/// `GET /v1/moves`
pub async fn moves(server: Arc<NodeServer>, _: AdminRequest) -> Result<Moves, Problem> {
    let view = server.cluster.view();
    Ok(move_list(&view.moves, move_progress::fetch(&server, &view).await))
}

fn move_list(moves: &MovesSummary, progress: Option<MoveProgress>) -> Moves {
    let row = |status: &MoveStatus| Move {
        shard: status.shard.0,
        from: format_node_id(status.from),
        to: format_node_id(status.owner),
        gains: format_node_ids(status.gains.iter().copied()),
        loses: format_node_ids(status.loses.iter().copied()),
        reason: status.reason.name().into(),
        why: status.reason.to_string(),
        state: match status.step {
            MoveStep::Learning => MoveState::Learning,
            MoveStep::Holding => MoveState::Holding,
            MoveStep::HandingOver => MoveState::HandingOver,
        },
        seconds: status.elapsed.as_secs_f64(),
        sent_bytes: status.progress.sent_bytes,
        whole_bytes: status.progress.total_bytes,
        entries_behind: status.progress.tail.0.saturating_sub(status.progress.reached.0),
        seconds_left: status.remaining.map(|remaining| remaining.as_secs_f64()),
    };
    Moves {
        in_flight: moves.in_flight,
        waiting: moves.waiting,
        bytes_to_go: moves.bytes_to_go,
        progress,
        list: moves.list.iter().map(row).collect(),
    }
}

/// `GET /v1/shards?busiest=N`
pub async fn shards(
    server: Arc<NodeServer>,
    request: AdminRequest<ShardQuery>,
) -> Result<Vec<Shard>, Problem> {
    let view = server.cluster.view();
    let rows = shard_rows(&server, &view).await;
    Ok(match request.query.busiest {
        None => rows,
        Some(limit) => busiest_shards(&server, &view, rows, limit).await,
    })
}

async fn shard_rows(server: &NodeServer, view: &View) -> Vec<Shard> {
    let (served_flags, damaged) =
        tokio::join!(serving::collect(server, view), DamagedReplicas::collect(server, view));
    let weight =
        |shard: ShardId| view.weights.as_ref().and_then(|weights| weights.get(shard.index())).copied();
    let row = |shard: ShardId| Shard {
        shard: shard.0,
        pool: view.pool_name(shard).to_owned(),
        owner: view.map.owner(shard).map(format_node_id),
        replicas: format_node_ids(view.map.replicas(shard).map(|replica| replica.node)),
        epoch: view.map.epoch(shard).0,
        state: shard_state(view, &served_flags, &damaged, shard),
        weight: weight(shard).unwrap_or(1),
        load: None,
    };
    view.map.shards().map(row).collect()
}

/// Returns the busiest shards in descending order, with the loads that their owners reported.
async fn busiest_shards(server: &NodeServer, view: &View, rows: Vec<Shard>, limit: usize) -> Vec<Shard> {
    let (loads, reported_flags) = weigh::input::collect_totals(server, view).await;
    let mut shard_loads: Vec<(Shard, ShardLoad, bool)> = rows
        .into_iter()
        .zip(loads)
        .zip(reported_flags)
        .map(|((row, load), reported_flags)| (row, load, reported_flags))
        .collect();
    let busy = |load: &ShardLoad| (load.busy_ms_per_second, load.calls_per_second);
    shard_loads.sort_by(|(_, a, _), (_, b, _)| {
        let ((busy_a, calls_a), (busy_b, calls_b)) = (busy(a), busy(b));
        busy_b.total_cmp(&busy_a).then(calls_b.total_cmp(&calls_a)).then(b.queue_depth.cmp(&a.queue_depth))
    });
    shard_loads.truncate(limit);
    let with_load = shard_loads.into_iter().map(|(row, load, load_told)| {
        let load = Load {
            busy_ms_per_second: load.busy_ms_per_second,
            calls_per_second: load.calls_per_second,
            queue_depth: load.queue_depth,
            state_bytes: load.state_bytes,
            load_told,
        };
        Shard { load: Some(load), ..row }
    });
    with_load.collect()
}

/// Returns a shard's state. A shard is served if its owner reports serving it and no change is in progress.
pub fn shard_state(
    view: &View,
    served_flags: &[bool],
    damaged: &DamagedReplicas,
    shard: ShardId,
) -> ShardState {
    match view.unsettled.get(&shard) {
        _ if damaged.is_lost(view, shard) => ShardState::Unavailable,
        Some(HandoverStatus::Unavailable) => ShardState::Unavailable,
        Some(HandoverStatus::Resharding) => ShardState::Resharding,
        Some(HandoverStatus::Settled) | None if view.map.owner(shard).is_none() => ShardState::Unavailable,
        Some(HandoverStatus::Settled) | None if served_flags[shard.index()] => ShardState::Served,
        // No shard is served and this node hears from no leader, so no node can take the shard over.
        Some(HandoverStatus::Settled) | None if !view.lease_live && !served_flags.contains(&true) => {
            ShardState::Unavailable
        }
        // The owner is unreachable, or has just started and is recovering.
        Some(HandoverStatus::Settled) | None => ShardState::Resharding,
    }
}

/// `GET /v1/endpoints`
pub async fn addresses(server: Arc<NodeServer>, _: AdminRequest) -> Result<Vec<Address>, Problem> {
    let view = server.cluster.view();
    let rows = view.members.iter().flat_map(|(node, member)| {
        [("http", &member.http), ("peer", &member.peer), ("gossip", &member.gossip)].map(
            |(label, address)| Address {
                node: format_node_id(*node),
                name: label.to_owned(),
                address: address.clone(),
            },
        )
    });
    Ok(rows.collect())
}
