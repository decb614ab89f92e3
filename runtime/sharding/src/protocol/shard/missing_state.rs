//! Tracks the replicas that an owner knows to be missing their state. They cannot own the shard until the
//! state is restored.

use std::collections::BTreeMap;

use crate::ids::NodeId;

use super::super::messages::Fetch;
use super::super::replica::{STATE_REQUEST_INTERVAL, disjoint_log};
use super::super::timing::Time;

/// The time of each node's last request for the state. A replica repeats its request until it has the state,
/// so a node that has not asked for two intervals must have it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct MissingStateTracker(BTreeMap<NodeId, Time>);

impl MissingStateTracker {
    /// Records a fetch if it is a request for the state.
    pub(super) fn record_fetch(&mut self, now: Time, from: NodeId, fetch: &Fetch) {
        if fetch.log == disjoint_log() {
            self.0.insert(from, now);
        }
    }

    pub(super) fn lacks_state(&mut self, now: Time, node: NodeId) -> bool {
        self.0.retain(|_, requested_at| now.since(*requested_at) < STATE_REQUEST_INTERVAL * 2);
        self.0.contains_key(&node)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::ShardCore;
    use super::*;
    use crate::change::Change;
    use crate::ids::{DiskId, Epoch, Position, Replica, ShardId, Term};
    use crate::protocol::control::ShardControl;
    use crate::protocol::effect::{ShardEffect, StepContext};
    use crate::protocol::log::LogIndex;
    use crate::protocol::messages::{AppendResult, Appended, Learners, ShardEpoch};
    use crate::protocol::record::{StoredShard, StoredState, WriteSeq};
    use crate::protocol::rules::AllRules;
    use crate::protocol::timing::Timing;

    const AT: ShardEpoch = ShardEpoch { shard: ShardId(0), epoch: Epoch(1) };

    fn replica(node: u64) -> Replica {
        Replica { node: NodeId(node), disk: DiskId(node) }
    }

    fn replicas() -> crate::change::Replicas {
        (1..=3).map(replica).collect()
    }

    fn context(now: Time) -> StepContext<AllRules> {
        StepContext { me: replica(1), rules: AllRules, now, seq: WriteSeq(1), timing: Timing::DEFAULT }
    }

    /// Returns node 1's core. It serves the shard, and the other two replicas have its whole log.
    fn owner() -> ShardCore {
        let state = StoredState::Intact;
        let stored_shard = StoredShard {
            shard: AT.shard,
            seal: Epoch(0),
            log: LogIndex::default(),
            applied: Position(0),
            state,
        };
        let (mut core, mut control, mut out) =
            (ShardCore::restore(stored_shard), ShardControl::new(1), Vec::new());
        let cx = context(Time(0));
        let change = Change { shard: AT.shard, base: Epoch(0), owner: NodeId(1), replicas: replicas() };
        control.apply_propose(AT.epoch.0, &[change]);
        core.handle_applied(&cx, &control.row(AT.shard), &mut out);
        core.handle_durable(&cx, cx.seq, &mut out);
        core.recover(&cx, AT.epoch, None, &control.row(AT.shard), &mut out);
        core.handle_durable(&cx, cx.seq, &mut out);
        control.apply_commit(Term(1), Term(1), AT.epoch, &[AT.shard]);
        core.handle_applied(&cx, &control.row(AT.shard), &mut out);
        for node in 2..=3 {
            let reply = Appended { shard: AT, outcome: AppendResult::Matched(Position(1)) };
            core.handle_append_reply(&cx, replica(node), reply, &mut out);
        }
        assert_eq!(core.serving(AllRules), Some(AT.epoch));
        core
    }

    /// Whether the owner reports that node 2 is ready to own the shard.
    fn is_ready_for_handover(core: &mut ShardCore, now: Time) -> bool {
        let mut out = Vec::new();
        let learners = Learners { owner: NodeId(2), replicas: replicas() };
        core.learn(&context(now), AT.epoch, learners, &mut out);
        out.contains(&ShardEffect::CaughtUp(AT.epoch))
    }

    #[test]
    fn handover_waits_for_restored_state() {
        assert!(is_ready_for_handover(&mut owner(), Time(0)));
        let (mut core, mut out) = (owner(), Vec::new());
        let fetch = Fetch { shard: AT, disk: DiskId(1), log: disjoint_log() };
        core.handle_fetch(&context(Time(0)), NodeId(2), &fetch, &mut out);
        assert_eq!(out, [ShardEffect::SendSnapshot(NodeId(2), AT.epoch)]);
        assert!(!is_ready_for_handover(&mut core, Time(0)));
        core.handle_fetch(&context(Time(0) + STATE_REQUEST_INTERVAL), NodeId(2), &fetch, &mut out);
        assert!(
            !is_ready_for_handover(&mut core, Time(0) + STATE_REQUEST_INTERVAL * 2),
            "the replica is still requesting the state"
        );
        let later = Time(0) + STATE_REQUEST_INTERVAL * 3 + Duration::from_secs(1);
        assert!(is_ready_for_handover(&mut core, later));
    }
}
