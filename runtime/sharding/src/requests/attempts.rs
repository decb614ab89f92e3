//! Keeps a delayed attempt from starting after its call was answered or timed out (rule 44).
//!
//! The forwarding node converts the deadline to the owner's monotonic clock ([`PeerClock`]) and sends it with
//! each attempt ([`StartLimit`]). A retry cancels the earlier attempts of its call at the owner ([`Fences`]).
//! The forwarding node delays its answer while an attempt could still start ([`Attempts`]).

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::id::RequestId;
use crate::ids::{Epoch, NodeId};
use crate::protocol::rules::{Rule, Rules};
use crate::protocol::timing::{Time, add_drift_margin, subtract_drift_margin};

/// A time on one process's monotonic clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockReading {
    /// Random for each process. Times of different incarnations are not comparable.
    pub incarnation: u64,
    pub time: Time,
}

/// A lower bound on a peer's clock. Network delay only makes the bound lower.
#[derive(Clone, Copy, Debug)]
pub struct PeerClock {
    reading: ClockReading,
    /// Local time at which the reading arrived.
    received_at: Time,
}

impl PeerClock {
    /// Starts from a reading that arrived at local time `now`.
    pub fn new(reading: ClockReading, now: Time) -> PeerClock {
        PeerClock { reading, received_at: now }
    }

    /// Adds a reading that arrived at local time `now`. A delayed one does not lower the bound.
    pub fn update(&mut self, reading: ClockReading, now: Time) {
        let known_bound = self.earliest(now);
        let is_better = known_bound.incarnation != reading.incarnation || known_bound.time < reading.time;
        *self = PeerClock::new(if is_better { reading } else { known_bound }, now.max(self.received_at));
    }

    /// Returns the earliest time that the peer's clock can show at local time `at`.
    pub fn earliest(&self, at: Time) -> ClockReading {
        let time = match at >= self.received_at {
            true => self.reading.time + subtract_drift_margin(at - self.received_at),
            false => self.reading.time - add_drift_margin(self.received_at - at),
        };
        ClockReading { time, ..self.reading }
    }

    /// Returns the time since the last update.
    pub fn age(&self, now: Time) -> Duration {
        now - self.received_at
    }
}

/// The conditions under which the owner may start one attempt of a forwarded call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartLimit {
    /// The caller's deadline on the owner's clock, rounded down.
    pub deadline: ClockReading,
    /// The only epoch in which the attempt may start. Fences do not move with the shard.
    pub epoch: Epoch,
    /// The number of earlier attempts that may have run.
    pub retries: u32,
}

impl StartLimit {
    /// Whether an owner that serves `epoch` may start the attempt at `now`, unless it is fenced.
    pub fn allows(&self, rules: impl Rules, now: ClockReading, epoch: Epoch) -> bool {
        (now.time < self.deadline.time || !rules.is_enabled(Rule::StartBeforeDeadline))
            && (now.incarnation == self.deadline.incarnation || !rules.is_enabled(Rule::DeadlineOfOneProcess))
            && (epoch == self.epoch || !rules.is_enabled(Rule::AttemptOfOneEpoch))
    }
}

/// The retried calls that an owner has seen, each until its deadline.
#[derive(Debug)]
pub struct Fences {
    calls: BTreeMap<RequestId, Fence>,
    calls_max: usize,
    expires: Time,
}

#[derive(Clone, Copy, Debug, Default)]
struct Fence {
    retries: u32,
    expires: Time,
}

/// Unexpired fences were dropped. The owner must change its incarnation, which invalidates all attempts.
#[derive(Debug, PartialEq, Eq)]
pub struct FenceOverflow;

impl Fences {
    /// Creates an empty table for at most `calls_max` calls.
    pub fn new(calls_max: usize) -> Fences {
        Fences { calls: BTreeMap::new(), calls_max, expires: Time(0) }
    }

    /// Fences the attempts of `id` with fewer than `retries` retries. The call had `time_left` when the retry
    /// was sent.
    ///
    /// Fails if the table was full, in which case it is now empty.
    pub fn insert(
        &mut self,
        id: RequestId,
        retries: u32,
        now: Time,
        time_left: Duration,
    ) -> Result<(), FenceOverflow> {
        if now >= self.expires {
            self.calls.clear();
        }
        if self.calls.len() >= self.calls_max {
            self.calls.retain(|_, fence| fence.expires > now);
            // Requiring half of the table to be free keeps these scans rare.
            if self.calls.len() > self.calls_max / 2 {
                self.calls.clear();
                return Err(FenceOverflow);
            }
        }
        let fence = self.calls.entry(id).or_default();
        fence.retries = fence.retries.max(retries);
        fence.expires = fence.expires.max(now + add_drift_margin(time_left));
        self.expires = self.expires.max(fence.expires);
        Ok(())
    }

    /// Whether a later attempt of the call has arrived.
    pub fn blocks(&self, rules: impl Rules, id: RequestId, limit: &StartLimit) -> bool {
        let is_superseded = self.calls.get(&id).is_some_and(|fence| fence.retries > limit.retries);
        is_superseded && rules.is_enabled(Rule::RetryFencesEarlier)
    }

    /// Returns the time from which all fenced attempts are past their deadlines.
    pub fn expires(&self) -> Time {
        self.expires
    }
}

/// The forwarding node's record of one call's attempts.
#[derive(Clone, Copy, Debug, Default)]
pub struct Attempts {
    retries: u32,
    /// The epoch and owner of the newest attempt that got no reply. Older epochs have ended.
    unanswered: Option<(Epoch, NodeId)>,
}

impl Attempts {
    /// Returns the limit for an attempt in `epoch`. `deadline` is on the local clock.
    pub fn limit(&self, owner: &PeerClock, epoch: Epoch, deadline: Time) -> StartLimit {
        StartLimit { deadline: owner.earliest(deadline), epoch, retries: self.retries }
    }

    /// Records that the last attempt may have run, or may still run.
    pub fn retry(&mut self) {
        self.retries = self.retries.saturating_add(1);
    }

    /// Records that an attempt may still be on its way to `owner`.
    pub fn no_reply(&mut self, owner: NodeId, epoch: Epoch) {
        self.unanswered = self.unanswered.max(Some((epoch, owner)));
    }

    /// Records that `owner` itself replied to the last attempt, and so has fenced the earlier ones.
    pub fn replied(&mut self, owner: NodeId) {
        self.unanswered.take_if(|(_, node)| *node == owner);
    }

    /// Whether the call may be answered before its deadline. `committed` is the shard's epoch.
    pub fn may_answer(&self, rules: impl Rules, committed: Epoch) -> bool {
        self.unanswered.is_none_or(|(epoch, _)| epoch < committed)
            || !rules.is_enabled(Rule::AnswerAfterAttempts)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::protocol::rules::AllRules;

    const MS: u64 = 1_000_000;

    fn reading(ms: u64) -> ClockReading {
        ClockReading { incarnation: 1, time: Time(ms * MS) }
    }

    #[test]
    fn delayed_reading_keeps_bound() {
        let mut clock = PeerClock::new(reading(5_000), Time(0));
        clock.update(reading(5_001), Time(1_000 * MS));
        assert_eq!(clock.earliest(Time(1_000 * MS)), reading(5_980));
        let restart_reading = ClockReading { incarnation: 2, time: Time(7) };
        clock.update(restart_reading, Time(1_000 * MS));
        assert_eq!(clock.earliest(Time(1_000 * MS)), restart_reading);
    }

    #[test]
    fn full_table_drops_expired_fences_first() {
        let (mut fences, second) = (Fences::new(4), Duration::from_secs(1));
        let first_attempt = StartLimit { deadline: reading(0), epoch: Epoch(1), retries: 0 };
        fences.insert(RequestId(0), 1, Time(0), 60 * second).unwrap();
        for id in 1..4 {
            fences.insert(RequestId(id), 1, Time(0), second).unwrap();
        }
        for id in 4..7 {
            fences.insert(RequestId(id), 1, Time(2_000 * MS), second).unwrap();
        }
        assert!(fences.blocks(AllRules, RequestId(0), &first_attempt));
        assert_eq!(fences.insert(RequestId(7), 1, Time(2_000 * MS), second), Err(FenceOverflow));
    }

    proptest! {
        #[test]
        fn bound_never_exceeds_peer_clock(
            offset in 0..1_000_000 * MS,
            permille in 981..1_020_u64,
            replies in prop::collection::vec((0..10_000 * MS, 0..5_000 * MS), 1..8),
            at in 0..100_000 * MS,
        ) {
            let peer = |local: u64| Time(offset + local * permille / 1_000);
            let mut clock: Option<PeerClock> = None;
            for (sent, delay) in replies {
                let (reading, now) = (ClockReading { incarnation: 1, time: peer(sent) }, Time(sent + delay));
                clock.get_or_insert(PeerClock::new(reading, now)).update(reading, now);
            }
            prop_assert!(clock.unwrap().earliest(Time(at)).time <= peer(at) + Duration::from_nanos(16));
        }
    }
}
