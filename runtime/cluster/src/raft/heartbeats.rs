//! Tracks when this leader last sent a heartbeat that a quorum has since acknowledged (rule 17).
//!
//! openraft also measures acknowledgements from the send time, but its clock stops during suspend. The
//! leader's right to grant leases depends on this time, so it is tracked here on our own clock.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::{Mutex, MutexGuard};
use shardloom_sharding::ids::{NodeId, Term};
use shardloom_sharding::protocol::earlier_leaders::LastHeartbeats;
use shardloom_sharding::protocol::rules::AllRules;
use shardloom_sharding::protocol::timing::Time;
use shardloom_sharding::protocol::voters::quorum_ack_time;

/// The record of acknowledged heartbeats. The network and the log write it, and the leader task reads it.
#[derive(Debug)]
pub struct HeartbeatLedger {
    me: NodeId,
    state: Mutex<LedgerState>,
}

#[derive(Debug)]
struct LedgerState {
    /// For each peer, the term and send time of the newest append that it acknowledged.
    acknowledged: BTreeMap<NodeId, (u64, Time)>,
    /// The term and candidate of this node's last vote.
    vote: Option<(u64, NodeId)>,
    /// Heartbeats sent before this time are ignored, because the clock has stalled since.
    last_stall_end: Time,
    /// The leaders that this node has heard from, including itself.
    last_heard: LastHeartbeats,
}

impl HeartbeatLedger {
    /// Creates the ledger for node `me`, whose process starts at `now`.
    pub fn new(me: NodeId, now: Time) -> HeartbeatLedger {
        let state = LedgerState {
            acknowledged: BTreeMap::new(),
            vote: None,
            last_stall_end: Time(0),
            last_heard: LastHeartbeats::new(now),
        };
        HeartbeatLedger { me, state: Mutex::new(state) }
    }

    fn lock(&self) -> MutexGuard<'_, LedgerState> {
        self.state.lock()
    }

    /// Records that `peer` acknowledged an append of `term` that was sent at `sent_at`.
    pub fn acknowledge(&self, peer: NodeId, term: u64, sent_at: Time) {
        let mut state = self.lock();
        if sent_at < state.last_stall_end {
            return;
        }
        let row = state.acknowledged.entry(peer).or_insert((term, sent_at));
        *row = (*row).max((term, sent_at));
    }

    /// Returns the send time of the newest append of `term` that `peer` has acknowledged.
    pub fn last_sent(&self, peer: NodeId, term: u64) -> Option<Time> {
        let state = self.lock();
        state.acknowledged.get(&peer).filter(|(in_term, _)| *in_term == term).map(|(_, sent_at)| *sent_at)
    }

    /// Records this node's vote. Must be called before any other node learns of it.
    pub fn vote(&self, term: u64, candidate: NodeId, clock: impl FnOnce() -> Time) {
        let mut state = self.lock();
        // The node may have been leader until now, counting itself in the quorum. See `quorum_sent_at`.
        if let Some((led_term, _)) =
            state.vote.filter(|(vote_term, voted_for)| *voted_for == self.me && *vote_term < term)
        {
            // Read the clock under the lock, because the node may have counted itself until the lock was
            // taken.
            state.last_heard.record(Term(led_term), clock());
        }
        state.vote = Some((term, candidate));
    }

    /// Restores the vote of the previous process.
    pub fn restore_vote(&self, term: u64, candidate: NodeId) {
        self.lock().vote = Some((term, candidate));
    }

    /// Records an incoming append from the leader of `term`. Must be called before the append can be
    /// accepted.
    pub fn record_append(&self, term: u64, now: Time) {
        self.lock().last_heard.record(Term(term), now);
    }

    /// Returns when this node last heard from a leader of an earlier term, including itself. Returns `None`
    /// until it follows the leader of `term` or later, because it could still accept appends from an earlier
    /// one.
    pub fn last_heard_before(&self, term: Term) -> Option<Time> {
        let state = self.lock();
        let follows = state.vote.is_some_and(|(vote_term, _)| vote_term >= term.0);
        state.last_heard.before(term).filter(|_| follows)
    }

    /// Records that the clock was stalled until `now`, which makes the age of earlier heartbeats unknown.
    pub fn record_stall(&self, now: Time) {
        let mut state = self.lock();
        state.acknowledged.clear();
        state.last_stall_end = now;
    }

    /// Returns the latest time such that a majority of each voter set has acknowledged an append of `term`
    /// sent at or after it. If the leader is a voter, it counts as acknowledging at `now`, unless it has
    /// since voted for another node: openraft may not have reported the loss of leadership yet.
    pub fn quorum_sent_at(&self, term: u64, voters: &[BTreeSet<NodeId>], now: Time) -> Option<Time> {
        let state = self.lock();
        quorum_ack_time(AllRules, voters, |voter| match state.acknowledged.get(&voter) {
            _ if voter == self.me => (state.vote == Some((term, self.me))).then_some(now),
            Some(&(in_term, sent_at)) if in_term == term => Some(sent_at),
            _ => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);
    const C: NodeId = NodeId(3);

    fn three_voters() -> [BTreeSet<NodeId>; 1] {
        [[A, B, C].into()]
    }

    #[test]
    fn newest_ack_of_term_counts() {
        let ledger = HeartbeatLedger::new(A, Time(0));
        ledger.vote(4, A, || Time(1));
        let quorum_sent_at = |now| ledger.quorum_sent_at(4, &three_voters(), Time(now));
        assert_eq!(quorum_sent_at(100), None);
        ledger.acknowledge(B, 3, Time(90));
        assert_eq!(quorum_sent_at(100), None, "an acknowledgement of an older term counts for nothing");
        ledger.acknowledge(B, 4, Time(50));
        assert_eq!(quorum_sent_at(100), Some(Time(50)));
        ledger.acknowledge(C, 4, Time(70));
        ledger.acknowledge(C, 4, Time(60));
        assert_eq!(quorum_sent_at(100), Some(Time(70)), "a late acknowledgement takes nothing back");
        assert_eq!(ledger.quorum_sent_at(4, &[[A].into()], Time(9)), Some(Time(9)));
    }

    #[test]
    fn ignores_heartbeats_sent_before_stall() {
        let ledger = HeartbeatLedger::new(A, Time(0));
        ledger.vote(4, A, || Time(1));
        ledger.acknowledge(B, 4, Time(50));
        ledger.record_stall(Time(60));
        ledger.acknowledge(C, 4, Time(55));
        assert_eq!(ledger.quorum_sent_at(4, &three_voters(), Time(61)), None);
        ledger.acknowledge(B, 4, Time(62));
        assert_eq!(ledger.quorum_sent_at(4, &three_voters(), Time(63)), Some(Time(62)));
    }

    #[test]
    fn deposed_leader_does_not_count_itself() {
        let ledger = HeartbeatLedger::new(A, Time(0));
        ledger.vote(4, A, || Time(1));
        ledger.acknowledge(C, 4, Time(50));
        assert_eq!(ledger.quorum_sent_at(4, &three_voters(), Time(60)), Some(Time(50)));
        ledger.vote(5, B, || Time(60));
        assert_eq!(ledger.quorum_sent_at(4, &three_voters(), Time(60)), None);
    }

    #[test]
    fn leader_counts_as_heard_until_deposed() {
        let ledger = HeartbeatLedger::new(A, Time(5));
        ledger.vote(4, A, || Time(10));
        assert_eq!(ledger.last_heard_before(Term(4)), Some(Time(5)));
        assert_eq!(ledger.last_heard_before(Term(5)), None, "it would still hear the leader of term 4");
        ledger.vote(5, B, || Time(70));
        assert_eq!(ledger.last_heard_before(Term(5)), Some(Time(70)));
        ledger.record_append(5, Time(90));
        assert_eq!(ledger.last_heard_before(Term(5)), Some(Time(70)));
        ledger.vote(6, C, || Time(100));
        assert_eq!(ledger.last_heard_before(Term(6)), Some(Time(90)));
    }
}
