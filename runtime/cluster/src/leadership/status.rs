//! This node's view of the cluster: the leader, unreachable members and unavailable shards. It is a hint for
//! operators and routing. Only leases and the control log are authoritative.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use shardloom_sharding::ids::{NodeId, ShardId, Term};
use shardloom_sharding::protocol::leader::{MoveCounters, TotalProgress};
use shardloom_sharding::protocol::timing::Time;
use tokio::sync::Notify;

use crate::leadership::inputs::{LeaderUpdate, MovesSummary};

/// This node's view of the cluster status.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterStatus {
    /// The leader and its term.
    pub leader: Option<(NodeId, Term)>,
    /// The newest term that this node knows of.
    pub term: Term,
    /// Members whose lease has expired, according to the leader.
    pub unreachable: BTreeSet<NodeId>,
    /// The time at which this node learned that each member was unreachable.
    pub unreachable_since: BTreeMap<NodeId, Time>,
    /// The time since which this node has known no leader.
    pub leaderless_since: Option<Time>,
    /// Shards with too few live replicas.
    pub unavailable: BTreeSet<ShardId>,
    /// Members whose disk is full, according to the leader.
    pub full: BTreeSet<NodeId>,
    pub moves: Arc<MovesSummary>,
    /// The time at which this node last observed a new leader.
    pub elected: Option<Time>,
    /// Outcome counters for the changes that this node made in its most recent term as leader.
    pub counters: (Term, Arc<MoveCounters>),
}

/// The shared [`ClusterStatus`] of this node.
#[derive(Debug, Default)]
pub struct StatusCell {
    current: Mutex<ClusterStatus>,
    compiling: Mutex<BTreeMap<NodeId, Time>>,
    /// The members that have lost their shards, with the last time at which each was absent.
    returning: Mutex<BTreeMap<NodeId, Time>>,
    total_progress: Mutex<Option<TotalProgress>>,
    updates: Notify,
}

/// How long a node counts as compiling after its last report. It reports every second.
const COMPILING_TTL: Duration = Duration::from_secs(3);
/// Delay before a returning node gets shards. Its first report can arrive after its first lease renewal, and
/// would send the shards back.
const RETURN_DELAY: Duration = Duration::from_secs(1);
/// Timeout for the leader's next update. Updates arrive four times per second, unless there is no leader.
const UPDATE_WAIT: Duration = Duration::from_secs(1);

impl StatusCell {
    /// Records the members that are absent now, and returns those that should get no shards yet.
    pub fn returning(&self, absent: impl Iterator<Item = NodeId>, now: Time) -> Vec<NodeId> {
        let mut returning = self.returning.lock();
        returning.extend(absent.map(|node| (node, now)));
        returning.retain(|_, absent_at| now.since(*absent_at) < RETURN_DELAY);
        returning.keys().copied().collect()
    }

    /// Records that a member cannot run the deployed workloads yet. It should own no shards while other
    /// members can.
    pub fn record_compiling(&self, node: NodeId, now: Time) {
        self.compiling.lock().insert(node, now);
    }

    /// Returns the members that recently reported that they are compiling.
    pub fn compiling(&self, now: Time) -> BTreeSet<NodeId> {
        let mut compiling_nodes = self.compiling.lock();
        compiling_nodes.retain(|_, reported_at| now.since(*reported_at) < COMPILING_TTL);
        compiling_nodes.keys().copied().collect()
    }

    /// Returns the progress of all moves, as of this node's last status update as the leader.
    pub fn total_progress(&self) -> Option<TotalProgress> {
        *self.total_progress.lock()
    }

    pub(crate) fn set_total_progress(&self, progress: Option<TotalProgress>) {
        *self.total_progress.lock() = progress;
    }

    /// Returns a copy of the current status.
    pub fn read(&self) -> ClusterStatus {
        self.current.lock().clone()
    }

    /// Returns whether any of `nodes` is reachable. A negative result is confirmed with the leader's next
    /// update, because a node may have returned since the last one. Cancel safe.
    pub(crate) async fn is_any_reachable(&self, nodes: &BTreeSet<NodeId>) -> bool {
        let next_update = self.updates.notified();
        let are_all_unreachable = || nodes.is_subset(&self.current.lock().unreachable);
        if !nodes.is_empty() && are_all_unreachable() {
            let _ = tokio::time::timeout(UPDATE_WAIT, next_update).await;
        }
        !are_all_unreachable()
    }

    /// Updates the term, and the leader if it has changed.
    pub(crate) fn update_leader(&self, leader: Option<Option<(NodeId, Term)>>, term: u64, now: Time) {
        let mut current = self.current.lock();
        current.term = Term(term);
        if current.leader.is_none() {
            current.leaderless_since.get_or_insert(now);
        }
        let Some(leader) = leader else { return };
        current.leaderless_since = leader.is_none().then_some(current.leaderless_since.unwrap_or(now));
        if leader.is_some() && leader != current.leader {
            current.elected = Some(now);
        }
        current.leader = leader;
    }

    /// Stores this node's leader counters. Returns whether they changed.
    pub(crate) fn update_counters(&self, term: Term, counters: &MoveCounters) -> bool {
        let mut current = self.current.lock();
        let has_changed = current.counters.0 != term || *current.counters.1 != *counters;
        if has_changed {
            current.counters = (term, Arc::new(counters.clone()));
        }
        has_changed
    }

    /// Applies an update from the leader. Returns whether the status changed.
    pub(crate) fn apply_update(&self, sender: NodeId, update: LeaderUpdate, now: Time) -> bool {
        let mut current = self.current.lock();
        if current.leader != Some((sender, update.term)) {
            return false;
        }
        let unreachable: BTreeSet<NodeId> = update.silent.into_iter().collect();
        current.unreachable_since.retain(|node, _| unreachable.contains(node));
        for node in &unreachable {
            current.unreachable_since.entry(*node).or_insert(now);
        }
        let unavailable = update.unavailable.into_iter().collect();
        let full_nodes = update.full.into_iter().collect();
        let has_changed = current.unreachable != unreachable
            || current.unavailable != unavailable
            || current.full != full_nodes
            || *current.moves != update.moves;
        current.full = full_nodes;
        current.moves = Arc::new(update.moves);
        current.unreachable = unreachable;
        current.unavailable = unavailable;
        self.updates.notify_waiters();
        has_changed
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn report_unreachable(status: &StatusCell, nodes: &[NodeId]) {
        let (leader, term) = (NodeId(1), Term(1));
        status.update_leader(Some(Some((leader, term))), term.0, Time(0));
        let update = LeaderUpdate {
            term,
            silent: nodes.to_vec(),
            unavailable: Vec::new(),
            full: Vec::new(),
            moves: MovesSummary::default(),
        };
        status.apply_update(leader, update, Time(0));
    }

    #[tokio::test]
    async fn unreachable_nodes_are_confirmed_by_the_next_update() {
        let peers = [NodeId(2), NodeId(3)];
        let (status, nodes) = (StatusCell::default(), BTreeSet::from(peers));
        assert_eq!(status.is_any_reachable(&nodes).now_or_never(), Some(true));
        assert_eq!(status.is_any_reachable(&BTreeSet::new()).now_or_never(), Some(false));
        for still_unreachable in 0..=peers.len() {
            report_unreachable(&status, &peers);
            let mut check = std::pin::pin!(status.is_any_reachable(&nodes));
            assert_eq!(check.as_mut().now_or_never(), None);
            report_unreachable(&status, &peers[..still_unreachable]);
            assert_eq!(check.now_or_never(), Some(still_unreachable < peers.len()));
        }
        assert!(!status.is_any_reachable(&nodes).await, "without an update, the last one stands");
    }
}
