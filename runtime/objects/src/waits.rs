//! Determines why a timer or a received message has not run, from its row and the condition of its shard.

use shardloom_protocol::waits::WaitReason;
use shardloom_sharding::timers::Schedule;

/// Conditions that apply to all rows of a workload on a served shard.
#[derive(Clone, Copy, Debug)]
pub struct ShardConditions {
    pub is_paused: bool,
    /// Whether the disk of the shard's owner is full.
    pub is_full: bool,
    /// The cluster time, if known.
    pub now: Option<u64>,
}

/// A message's status in its key's inbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InboxStatus {
    /// The oldest message, not attempted yet.
    First,
    /// The oldest message, whose last attempt failed.
    Failed,
    /// Queued behind an older message.
    Behind,
    DeadLetter,
}

impl ShardConditions {
    /// Returns the condition that a timer waits for.
    pub fn timer_wait(self, schedule: &Schedule) -> WaitReason {
        self.highest_priority(match (schedule.due, self.now) {
            (None, _) => WaitReason::Operator,
            (Some(due), Some(now)) if due > now => WaitReason::DueTime,
            _ => WaitReason::RunSlot,
        })
    }

    /// Returns the condition that a message waits for.
    pub fn message_wait(self, status: InboxStatus) -> WaitReason {
        self.highest_priority(match status {
            InboxStatus::DeadLetter => WaitReason::Operator,
            InboxStatus::Failed => WaitReason::DueTime,
            InboxStatus::Behind => WaitReason::OlderMessage,
            InboxStatus::First => WaitReason::RunSlot,
        })
    }

    fn highest_priority(self, own_reason: WaitReason) -> WaitReason {
        let shard_reasons = [
            (self.is_paused, WaitReason::Operator),
            (self.is_full, WaitReason::Capacity),
            (self.now.is_none(), WaitReason::ClusterTime),
        ];
        shard_reasons
            .into_iter()
            .filter(|(applies, _)| *applies)
            .map(|(_, wait)| wait)
            .fold(own_reason, WaitReason::min)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEALTHY: ShardConditions = ShardConditions { is_paused: false, is_full: false, now: Some(10) };

    #[test]
    fn reports_highest_priority_reason() {
        let timers = [None, Some(11), Some(10)].map(|due| Schedule { due, ..Schedule::once(0) });
        let wait_reasons =
            |conditions: ShardConditions| timers.map(|timer| conditions.timer_wait(&timer).name());
        assert_eq!(wait_reasons(HEALTHY), ["person", "date", "turn"]);
        assert_eq!(wait_reasons(ShardConditions { is_full: true, ..HEALTHY }), ["person", "date", "room"]);
        assert_eq!(wait_reasons(ShardConditions { now: None, ..HEALTHY }), ["person", "time", "time"]);
        assert_eq!(
            wait_reasons(ShardConditions { is_paused: true, is_full: true, now: None }),
            ["person"; 3]
        );
    }
}
