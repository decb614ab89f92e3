//! Broadcasts the leader's view of unreachable members, full disks and shard moves. Also logs stalls.

use std::collections::{BTreeMap, BTreeSet};

use shardloom_control::AbsenceReason;
use shardloom_protocol::envelope::{self, MessageKind};
use shardloom_sharding::ids::NodeId;
use shardloom_sharding::protocol::timing::Time;
use shardloom_transport::TrafficClass;

use super::Shell;
use crate::leadership::inputs::{LeaderUpdate, MovesSummary};

impl Shell {
    /// Broadcasts a status update if this node is the leader and an update is due.
    pub(super) fn publish_status(&mut self, now: Time) {
        let leader = &self.parts.leader;
        let members = leader.members().iter().map(|member| member.replica.node);
        let (mut unreachable, mut full_nodes) = (Vec::new(), Vec::new());
        for node in members {
            if !leader.is_live(now, node) {
                unreachable.push(node);
            } else if leader.is_full(node) {
                full_nodes.push(node);
            }
        }
        let moves = || {
            let (in_flight, waiting_count, move_totals) = leader.moves(now);
            MovesSummary::new(in_flight, waiting_count, move_totals)
        };
        if let Some(update) = self.parts.driver.poll_update(unreachable, full_nodes, moves, now) {
            let applied = self.parts.applied.read();
            let progress = applied.control.as_ref().and_then(|state| leader.total_progress(&state.shards));
            drop(applied);
            self.parts.status.set_total_progress(progress);
            self.broadcast_update(update);
        }
        if let Some((term, counters)) = self.parts.leader.move_counters()
            && self.parts.status.update_counters(term, counters)
        {
            self.parts.serving.notify_changed();
        }
    }

    /// Returns the members that the leader does not rely on, with the reason for each.
    pub(super) fn absent_members(&self) -> BTreeMap<NodeId, AbsenceReason> {
        let (leader, now) = (&self.parts.leader, crate::clock::now());
        let members = leader.members().iter().map(|member| member.replica.node);
        let compiling_nodes = self.parts.status.compiling(now);
        let absence = |node: NodeId| {
            if !leader.is_live(now, node) {
                Some((node, AbsenceReason::Silent))
            } else if leader.is_leaving(node) {
                Some((node, AbsenceReason::Leaving))
            } else if leader.is_full(node) {
                Some((node, AbsenceReason::Full))
            } else {
                compiling_nodes.contains(&node).then_some((node, AbsenceReason::ComponentMissing))
            }
        };
        members.filter_map(absence).collect()
    }

    /// Returns the members that report that they are compiling, and the returning ones that may yet do so.
    pub(super) fn possibly_compiling(&self, now: Time) -> BTreeSet<NodeId> {
        let (leader, mut nodes) = (&self.parts.leader, self.parts.status.compiling(now));
        let (applied, is_leading) = (self.parts.applied.read(), leader.move_counters().is_some());
        if let Some(state) =
            applied.control.as_ref().filter(|state| is_leading && !state.workloads.is_empty())
        {
            let map = state.shards.committed();
            let absent = state.members.keys().copied().filter(|&node| {
                let is_absent = !leader.is_live(now, node) || leader.is_leaving(node);
                is_absent && map.owned(node) == 0 && map.replica_count(node) > 0
            });
            nodes.extend(self.parts.status.returning(absent, now));
        }
        nodes
    }

    /// Logs the start and the end of a stall. The other nodes only see that renewals have stopped.
    pub(super) fn log_stall(&mut self, now: Time) {
        let stall = self.parts.node.stall(now);
        if std::mem::replace(&mut self.stall, stall) == stall {
            return;
        }
        match stall {
            Some(cause) => {
                tracing::warn!(%cause, "node is stalled and has stopped renewing its lease; check its disk")
            }
            None => {
                tracing::info!("node is no longer stalled and has resumed renewing its lease")
            }
        }
    }

    fn broadcast_update(&mut self, update: LeaderUpdate) {
        let members: Vec<NodeId> = {
            let applied = self.parts.applied.read();
            applied.control.as_ref().map(|c| c.members.keys().copied().collect()).unwrap_or_default()
        };
        self.parts.outbox.retain(|node| members.contains(&node));
        if let Ok(body) = envelope::encode(MessageKind::MemberStatus, &update) {
            for node in members.into_iter().filter(|node| *node != self.parts.me) {
                self.parts.outbox.post(node, TrafficClass::Control, body.clone());
            }
        }
        if self.parts.status.apply_update(self.parts.me, update, crate::clock::now()) {
            self.parts.serving.notify_changed();
        }
    }
}
