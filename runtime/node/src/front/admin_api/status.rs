//! What the cluster looks like from here: `/v1/status`, `/v1/nodes`, `/v1/shards`, `/v1/moves`,
//! `/v1/endpoints`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use shardloom_api::moment::Since;
use shardloom_api::moves::{Move, MoveState, Moves};
use shardloom_api::nodes::{Address, Node, NodeRole, NodeState};
use shardloom_api::shards::{Load, Shard, ShardQuery, ShardState};
use shardloom_api::status::{Canary, ShardTotals, Status};
use shardloom_api::tolerance::{FaultTolerance, removal_warning};
use shardloom_cluster::clock;
use shardloom_cluster::control_log::builds::MemberBuild;
use shardloom_cluster::leading::inputs::MovesNews;
use shardloom_host::ShardLoad;
use shardloom_sharding::ids::{NodeId, ShardId};
use shardloom_sharding::protocol::leader::{MoveStatus, MoveStep};
use shardloom_sharding::route::Progress;

use super::operations::summarize;
use super::{certificates, plans};
use crate::cluster::{builds, tolerance};
use crate::front::asked::Asked;
use crate::objects::{messages, timers};
use crate::operate::backup::restore;
use crate::operate::operations;
use crate::operate::status::{fullness, function_alarms, healing, health, serving, store_limits};
use crate::operate::weigh::{self, Choice};
use crate::problem::Problem;
use crate::server::NodeServer;
use crate::view::{Member, View, Workload, remedies};

/// A node by its id.
pub fn name(node: NodeId) -> String {
    node.to_string()
}

/// Nodes by their ids.
pub fn names(nodes: impl IntoIterator<Item = NodeId>) -> Vec<String> {
    nodes.into_iter().map(name).collect()
}

/// `GET /v1/status`
pub async fn status(server: Arc<NodeServer>, _: Asked) -> Result<Status, Problem> {
    let view = server.cluster.view();
    let (serving, functions, builds, unhealed, clocks, timers, messages, full) = tokio::join!(
        serving::survey(&server, &view),
        function_alarms::survey(&server, &view),
        builds::survey(&server.cluster, &view),
        healing::survey(&server, &view),
        server.clocks.survey(&server.cluster, &view),
        timers::troubles::survey(&server, &view),
        messages::troubles::survey(&server, &view),
        fullness::survey(&server, &view)
    );
    let alarms = weigher_alarm(&view).into_iter().chain(restore::warning(&view));
    let alarms = alarms
        .chain(operations::warnings(&view))
        .chain(functions)
        .chain(unhealed)
        .chain(clocks)
        .chain(timers)
        .chain(messages)
        .chain(full)
        .chain(store_limits::warnings(view.this_node, &server.cluster.figures()))
        .chain(server.certificate.warning(&view));
    let answered = answered(&view, &builds);
    let leader = health::leader(&view, &answered);
    let assessment = tolerance::assess(&server.cluster, &view, leader.is_some());
    let mut shards = ShardTotals { total: view.shard_count(), ..ShardTotals::default() };
    for shard in view.map.shards() {
        let state = shard_state(&view, &serving, shard);
        shards.served += u32::from(state == ShardState::Served);
        shards.unavailable += u32::from(state == ShardState::Unavailable);
        shards.under_replicated += u32::from(view.map.replicas(shard).len() < view.replicas as usize);
    }
    let (health, troubles) = health::check(&view, &answered, &assessment, shards, clock::now());
    let warnings: Vec<String> =
        troubles.into_iter().chain(view.warnings.iter().cloned()).chain(alarms).collect();
    let rotation = server.cluster.certificates().rotation;
    Ok(Status {
        cluster_id: view.cluster_id.to_string(),
        health,
        epoch: view.epoch().0,
        term: view.term.0,
        leader: leader.map(name),
        last_election_seconds_ago: view.elected.map(|elected| clock::now().since(elected).as_secs()),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        answered_by: Some(view.this_node.to_string()),
        formats: Some(builds::formats(&view, &builds)),
        shard_count: view.shard_count(),
        replicas: view.replicas,
        replicas_possible: Some(view.replicas_possible),
        fault_tolerance: Some(FaultTolerance::from(&assessment.tolerance)),
        levelling: plans::levelling(view.settings.levelling()),
        moves: move_list(&view.moves),
        certificate_rotation: rotation.map(|rotation| certificates::rotation_row(&server, &rotation, &view)),
        nodes: node_list(&view, &builds),
        shards,
        workloads: view.workloads.len(),
        canaries: view.workloads.values().filter_map(|workload| canary_of(&server, workload)).collect(),
        operations: view.operations.running().map(summarize).collect(),
        remedies: remedies::of(&warnings),
        warnings,
    })
}

fn weigher_alarm(view: &View) -> Option<String> {
    let weigher = view.weigher.as_ref()?;
    let reason = remedies::quoted(weigher.alarm.as_deref()?);
    Some(format!(
        "the weigher {} failed, so the previous weights remain in use: {reason}. It is retried every 30 \
         seconds. Test it with `shardloom weigher run --dry-run`, replace it with `shardloom weigher set`, \
         or remove it with `shardloom weigher unset`",
        Choice::of(weigher.component)
    ))
}

/// The canary of a workload, if there is one, and whose it is.
fn canary_of(server: &NodeServer, workload: &Workload) -> Option<Canary> {
    let canary = workload.canary.as_ref()?;
    let since = canary.workload.since;
    Some(Canary {
        workload: workload.name.clone(),
        version: canary.workload.version,
        share: canary.share.to_string(),
        shards: canary.shards.len(),
        since: Since::new(since, server.moment(since)),
    })
}

/// `GET /v1/nodes`
pub async fn nodes(server: Arc<NodeServer>, _: Asked) -> Result<Vec<Node>, Problem> {
    let view = server.cluster.view();
    let builds = builds::survey(&server.cluster, &view).await;
    Ok(node_list(&view, &builds))
}

/// Who has answered just now, this node among them.
fn answered(view: &View, builds: &BTreeMap<NodeId, MemberBuild>) -> BTreeSet<NodeId> {
    let told = builds.iter().filter(|(_, build)| !matches!(build, MemberBuild::Silent));
    told.map(|(node, _)| *node).chain([view.this_node]).collect()
}

fn node_list(view: &View, builds: &BTreeMap<NodeId, MemberBuild>) -> Vec<Node> {
    let is_led = health::leader(view, &answered(view, builds)).is_some();
    let row = |(node, member): (&NodeId, &Member)| {
        // Where nobody leads, nobody could say so.
        let is_silent = !is_led && matches!(builds.get(node), Some(MemberBuild::Silent));
        Node {
            id: name(*node),
            name: member.name.clone(),
            state: if is_silent { NodeState::Silent } else { member.state },
            role: if is_silent && member.role == NodeRole::Leader { NodeRole::Voter } else { member.role },
            http: member.http.clone(),
            peer: member.peer.clone(),
            zone: member.zone.clone(),
            capacity: member.capacity,
            labels: member.labels.clone(),
            quarantine: member.quarantine.clone(),
            lacks_labels: member.lacks.clone(),
            drained: Some(member.drained),
            removal_warning: None,
            shards_owned: view.map.owned(*node),
            shards_held: view.map.held(*node),
            build: builds::build_row(builds.get(node)),
        }
    };
    let rows: Vec<Node> = view.members.iter().map(row).collect();
    let with_warning =
        |row: &Node| Node { removal_warning: removal_warning(&rows, view.replicas, &row.id), ..row.clone() };
    rows.iter().map(with_warning).collect()
}

/// `GET /v1/moves`
pub async fn moves(server: Arc<NodeServer>, _: Asked) -> Result<Moves, Problem> {
    Ok(move_list(&server.cluster.view().moves))
}

fn move_list(moves: &MovesNews) -> Moves {
    let row = |one: &MoveStatus| Move {
        shard: one.shard.0,
        from: name(one.from),
        to: name(one.owner),
        gains: names(one.gains.iter().copied()),
        loses: names(one.loses.iter().copied()),
        reason: one.reason.name().into(),
        why: one.reason.to_string(),
        state: match one.step {
            MoveStep::Learning => MoveState::Learning,
            MoveStep::Holding => MoveState::Holding,
            MoveStep::HandingOver => MoveState::HandingOver,
        },
        seconds: one.took.as_secs_f64(),
        sent_bytes: one.progress.sent_bytes,
        whole_bytes: one.progress.whole_bytes,
        entries_behind: one.progress.tail.0.saturating_sub(one.progress.reached.0),
        seconds_left: one.left.map(|left| left.as_secs_f64()),
    };
    Moves {
        in_flight: moves.in_flight,
        waiting: moves.waiting,
        bytes_to_go: moves.bytes_to_go,
        list: moves.list.iter().map(row).collect(),
    }
}

/// `GET /v1/shards?busiest=N`
pub async fn shards(server: Arc<NodeServer>, asked: Asked<ShardQuery>) -> Result<Vec<Shard>, Problem> {
    let view = server.cluster.view();
    let rows = shard_rows(&server, &view).await;
    Ok(match asked.query.busiest {
        None => rows,
        Some(most) => busiest_of(&server, &view, rows, most).await,
    })
}

async fn shard_rows(server: &NodeServer, view: &View) -> Vec<Shard> {
    let serving = serving::survey(server, view).await;
    let weight =
        |shard: ShardId| view.weights.as_ref().and_then(|weights| weights.get(shard.index())).copied();
    let row = |shard: ShardId| Shard {
        shard: shard.0,
        owner: view.map.owner(shard).map(name),
        replicas: names(view.map.replicas(shard).map(|replica| replica.node)),
        epoch: view.map.epoch(shard).0,
        state: shard_state(view, &serving, shard),
        weight: weight(shard).unwrap_or(1),
        load: None,
    };
    view.map.shards().map(row).collect()
}

/// The busiest rows, the busiest first, with what their owners told of their loads.
async fn busiest_of(server: &NodeServer, view: &View, rows: Vec<Shard>, most: usize) -> Vec<Shard> {
    let (loads, told) = weigh::collect(server, view).await;
    let mut loaded: Vec<(Shard, ShardLoad, bool)> =
        rows.into_iter().zip(loads).zip(told).map(|((row, load), told)| (row, load, told)).collect();
    let busy = |load: &ShardLoad| (load.busy_ms_per_second, load.calls_per_second);
    loaded.sort_by(|(_, a, _), (_, b, _)| {
        let ((busy_a, calls_a), (busy_b, calls_b)) = (busy(a), busy(b));
        busy_b.total_cmp(&busy_a).then(calls_b.total_cmp(&calls_a)).then(b.queue_depth.cmp(&a.queue_depth))
    });
    loaded.truncate(most);
    let shown = loaded.into_iter().map(|(row, load, load_told)| {
        let load = Load {
            busy_ms_per_second: load.busy_ms_per_second,
            calls_per_second: load.calls_per_second,
            queue_depth: load.queue_depth,
            state_bytes: load.state_bytes,
            load_told,
        };
        Shard { load: Some(load), ..row }
    });
    shown.collect()
}

/// Served is what its owner says it serves, and no change is under way for.
pub fn shard_state(view: &View, serving: &[bool], shard: ShardId) -> ShardState {
    match view.unsettled.get(&shard) {
        Some(Progress::Unavailable) => ShardState::Unavailable,
        Some(Progress::Resharding) => ShardState::Resharding,
        Some(Progress::Settled) | None if view.map.owner(shard).is_none() => ShardState::Unavailable,
        Some(Progress::Settled) | None if serving[shard.index()] => ShardState::Served,
        // Where nobody serves anything, and this node hears no leader, nobody can take it over.
        Some(Progress::Settled) | None if !view.lease_live && !serving.contains(&true) => {
            ShardState::Unavailable
        }
        // Its owner is silent, or has just begun and recovers.
        Some(Progress::Settled) | None => ShardState::Resharding,
    }
}

/// `GET /v1/endpoints`
pub async fn addresses(server: Arc<NodeServer>, _: Asked) -> Result<Vec<Address>, Problem> {
    let view = server.cluster.view();
    let rows = view.members.iter().flat_map(|(node, member)| {
        [("http", &member.http), ("peer", &member.peer), ("gossip", &member.gossip)].map(|(what, address)| {
            Address { node: name(*node), name: what.to_owned(), address: address.clone() }
        })
    });
    Ok(rows.collect())
}
