//! Builds a [`View`] from the current state of the node's cluster layer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use shardloom_api::nodes::{NodeRole, NodeState};
use shardloom_cluster::ClusterHandle;
use shardloom_cluster::leadership::status::ClusterStatus;
use shardloom_control::{ControlState, Fences, MembershipState, RequiredLabel, Settings, level};
use shardloom_sharding::ids::{NodeId, ShardId};
use shardloom_sharding::protocol::timing::Time;
use shardloom_sharding::route::HandoverStatus;

use super::{Member, View, orphaned_states, warnings};
use crate::config::node_name;

/// Captures the current view. The node must have applied its cluster's bootstrap entry.
///
/// The new view shares the shard map of the `previous` one if no shard has changed.
pub(crate) fn snapshot(cluster: &ClusterHandle, http_address: Option<&str>, previous: Option<&View>) -> View {
    let status = cluster.status().read();
    let lease_live = cluster.serving().lease_live();
    let applied = cluster.applied().read();
    let index = applied.last.map_or(0, |id| id.index);
    let Some(state) = &applied.control else {
        unreachable!("the server starts only after the cluster's bootstrap entry is applied")
    };
    let leader = status.leader.map(|(node, _)| node);
    let voters: BTreeSet<NodeId> = applied.membership.membership().voter_ids().collect();
    let mut members: BTreeMap<NodeId, Member> =
        state.members.keys().map(|node| (*node, member(state, *node, leader, &voters, &status))).collect();
    // The control state learns a new address later. If this node runs on a copy of a data directory, the old
    // one would send clients to the original.
    if let (Some(member), Some(address)) = (members.get_mut(&cluster.me()), http_address) {
        address.clone_into(&mut member.http);
    }
    let mut full_nodes = status.full.clone();
    if cluster.space().is_full() {
        full_nodes.insert(cluster.me());
    } else {
        full_nodes.remove(&cluster.me());
    }
    let map = state.shards.committed();
    let unchanged_map = previous
        .map(|view| &view.map)
        .filter(|old| old.shard_count() == map.shard_count() && map.changed_since(old).next().is_none());
    let orphaned_shards = orphaned_states::find(cluster, map);
    let mut view = View {
        cluster_id: state.founding.cluster,
        this_node: cluster.me(),
        leader,
        term: status.term,
        applied: index,
        replicas: u32::from(state.settings.replicas()),
        replicas_possible: possible_replicas(state) as u32,
        format_level: state.level(),
        settings: Settings::default(),
        moves: status.moves.clone(),
        map: unchanged_map.cloned().unwrap_or_else(|| Arc::new(map.clone())),
        unsettled: Arc::new(unsettled(state, &status, &orphaned_shards)),
        incoming_shards: Arc::new(find_incoming_shards(state, cluster.me())),
        warnings: warnings::too_few_nodes(usize::from(state.settings.replicas()), possible_replicas(state))
            .into_iter()
            .chain(orphaned_states::warning(&orphaned_shards))
            .chain(warnings::full_disks(cluster, &full_nodes))
            .chain(warnings::fences(&state.fences))
            .chain(super::pools::warnings(state))
            .chain(warnings::zones_missing(state))
            .chain(warnings::quarantines(&members))
            .chain(warnings::labels_missing(state, &members))
            .collect(),
        full: full_nodes,
        members,
        workloads: BTreeMap::new(),
        applications: BTreeMap::new(),
        required_labels: BTreeMap::new(),
        undeployed_shard_functions: BTreeMap::new(),
        undeployed_key_sources: BTreeMap::new(),
        undeployed_object_scoped: BTreeSet::new(),
        undeployed_rules: BTreeMap::new(),
        undeployed_pools: BTreeMap::new(),
        pools: Arc::default(),
        reshard: None,
        last_reshard_step: 0,
        movable: BTreeSet::new(),
        function_locks: BTreeMap::new(),
        paused: BTreeSet::new(),
        fences: Fences::default(),
        last_backup_unix_ms: None,
        messages_retained_until: 0,
        secrets: Arc::default(),
        hosts: Default::default(),
        invokers: Default::default(),
        erasures: Arc::default(),
        restores: Arc::default(),
        operations: Arc::default(),
        weigher: None,
        weights: None,
        access: Arc::default(),
        lease_expiry_wait: Duration::ZERO,
        move_counts: status.counters.clone(),
        elected: status.elected,
        leaderless_since: status.leaderless_since,
        unreachable_since: status.unreachable_since,
        lease_live,
        had_lease: cluster.serving().lease_until() > Time(0),
    };
    view.update_from(state);
    view.warnings.extend(warnings::host_conflicts(&view));
    view.warnings.extend(warnings::missing_gateway_targets(&view));
    let workloads = view.workloads.values();
    view.warnings.extend(workloads.filter_map(|one| warnings::missing_secret(&one.name, &one.secrets)));
    view.warnings.extend(warnings::tokens_that_could_call(state, &view));
    view
}

fn member(
    control: &ControlState,
    node: NodeId,
    leader: Option<NodeId>,
    voters: &BTreeSet<NodeId>,
    status: &ClusterStatus,
) -> Member {
    let member = &control.members[&node];
    let quarantine = control.exclusions.quarantine(node).map(|quarantine| quarantine.reason.clone());
    let missing_labels: Vec<RequiredLabel<'_>> = control.missing_labels(member);
    let is_unreachable = status.unreachable.contains(&node);
    let role = if leader == Some(node) {
        NodeRole::Leader
    } else if voters.contains(&node) {
        NodeRole::Voter
    } else {
        NodeRole::Learner
    };
    let state = match member.standing {
        MembershipState::Pending => NodeState::Pending,
        _ if is_unreachable => NodeState::Silent,
        MembershipState::Draining => NodeState::Draining,
        MembershipState::Active if quarantine.is_some() => NodeState::Quarantined,
        MembershipState::Active => NodeState::Live,
    };
    let mut labels = level::without_label(member.labels.clone());
    let is_empty =
        member.standing == MembershipState::Draining && control.committed_or_pending_replica_count(node) == 0;
    Member {
        drained: is_empty && role == NodeRole::Learner,
        state,
        role,
        name: node_name::take_from_labels(&mut labels),
        http: member.addresses.http.clone(),
        peer: member.addresses.peer.clone(),
        gossip: member.addresses.gossip.clone(),
        zone: member.zone.clone(),
        capacity: member.capacity,
        labels,
        quarantine,
        missing_labels: missing_labels.iter().map(ToString::to_string).collect(),
        live: !is_unreachable && member.standing != MembershipState::Pending,
    }
}

fn unsettled(
    state: &ControlState,
    status: &ClusterStatus,
    orphaned_shards: &[ShardId],
) -> BTreeMap<ShardId, HandoverStatus> {
    let pending = state.shards.pending_proposals().map(|(shard, _)| (shard, HandoverStatus::Resharding));
    let unavailable = status.unavailable.iter().chain(orphaned_shards);
    let unavailable = unavailable.map(|shard| (*shard, HandoverStatus::Unavailable));
    pending.chain(unavailable).collect()
}

/// Returns the shards of other nodes that are proposed to move to this node.
fn find_incoming_shards(state: &ControlState, me: NodeId) -> BTreeSet<ShardId> {
    let has_other_owner =
        |shard: ShardId| state.shards.committed().owner(shard).is_some_and(|owner| owner != me);
    let pending = state.shards.pending_proposals().filter(|(_, pending)| pending.is_owned_by(me));
    pending.map(|(shard, _)| shard).filter(|shard| has_other_owner(*shard)).collect()
}

/// Returns the number of replicas that the active nodes allow, up to the configured number.
fn possible_replicas(state: &ControlState) -> usize {
    let active = state.members.values().filter(|member| member.standing == MembershipState::Active);
    active.count().min(usize::from(state.settings.replicas()))
}
