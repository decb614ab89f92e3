//! Decides which channel a node delivers next. The delivery itself is in [`outbox`](crate::outbox).
//!
//! A channel is tracked from the notification of a write until a delivery finds it empty. It has one delivery
//! at a time (rule 34), and then goes to the back of the queue. Times are milliseconds on a monotonic clock.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use shardloom_protocol::waits::WaitReason;
use shardloom_sharding::ids::ShardId;

use crate::state::StateError;
use crate::timer_scheduler::WorkloadShard;

/// Delay before retrying a blocked channel. There is no notification when its receiver has capacity again.
pub const RETRY_MS: u64 = 500;
/// Retry delay for a channel that waits for a deploy or an upgrade, in case that notification is lost.
const SLOW_RETRY_MS: u64 = 60_000;

/// Identifies a channel from a workload on a local shard to a workload on any shard. Its messages arrive in
/// the order in which they were sent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChannelId {
    /// The sending workload and shard.
    pub from: WorkloadShard,
    /// The receiving workload.
    pub to: Arc<str>,
    /// The receiving shard.
    pub shard: ShardId,
}

/// The reason why a channel's messages cannot be delivered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BlockReason {
    #[error("the receiving workload is not deployed")]
    NotDeployed,
    /// Until the restore ends, restored messages cannot be distinguished from new ones.
    #[error("a restore is in progress")]
    Restoring,
    #[error("the receiving workload is being resharded")]
    Resharding,
    /// The receiver's shard function failed for a key.
    #[error(
        "the receiver's shard function failed for key {key:?} ({why}). If the receiver has no state, \
         redeploy it with a different shard function. Otherwise these messages stay with the sender. Other \
         messages are not blocked"
    )]
    NoShard {
        /// The first such key.
        key: String,
        /// The shard function's error.
        why: String,
    },
    /// A message's row cannot be decoded.
    #[error("{0}; other messages are not blocked. Upgrade the node that owns the sender's shard")]
    Unreadable(String),
    #[error("the receiving workload is fenced")]
    Fenced,
    /// The receiver or a disk is full.
    #[error("{0}")]
    Full(String),
    /// The oldest messages came from a restore, and a backup is running.
    #[error(
        "restored messages are not delivered while a backup is running; delivery resumes when the \
         backup finishes"
    )]
    Backup,
    /// The shard at either end is not served, or has failed.
    #[error("{0}")]
    NotServed(String),
}

impl From<StateError> for BlockReason {
    fn from(error: StateError) -> BlockReason {
        BlockReason::NotServed(error.to_string())
    }
}

impl BlockReason {
    /// Returns the condition that would unblock the channel.
    pub fn waits_for(&self) -> WaitReason {
        match self {
            BlockReason::NotDeployed | BlockReason::Restoring | BlockReason::NoShard { .. } => {
                WaitReason::Deploy
            }
            BlockReason::Unreadable(_) => WaitReason::Upgrade,
            BlockReason::Fenced => WaitReason::Operator,
            BlockReason::Full(_) => WaitReason::Capacity,
            BlockReason::Backup => WaitReason::Backup,
            BlockReason::NotServed(_) | BlockReason::Resharding => WaitReason::Shard,
        }
    }
}

/// The outcome of a delivery that was not blocked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveryProgress {
    /// The channel had no messages.
    Empty,
    /// Some messages left the channel, and more may remain.
    Delivered,
    /// Like `Delivered`, but the messages are retained for a backup.
    Retained,
}

/// The reason and start time of a channel's blockage.
#[derive(Clone, Debug)]
pub struct Blockage {
    /// The time of the first of the consecutive failures.
    pub since: u64,
    /// The reason for the latest failure.
    pub reason: BlockReason,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ChannelPhase {
    Queued,
    /// A delivery is running. The flags record notifications since it started, whose changes it may have
    /// missed.
    InFlight {
        write_notified: bool,
        deploy_notified: bool,
        is_retry: bool,
    },
    Paused,
}

/// Schedules deliveries for one node's channels.
#[derive(Debug)]
pub struct DeliveryScheduler {
    /// The number of additional deliveries that may start.
    free_slots: usize,
    /// The number of additional retries that may start. Retries get half of the slots, so channels that keep
    /// timing out cannot starve the others.
    free_retry_slots: usize,
    phases: BTreeMap<ChannelId, ChannelPhase>,
    queue: VecDeque<ChannelId>,
    /// Queued channels whose last delivery failed.
    retries: VecDeque<ChannelId>,
    last_was_retry: bool,
    pauses: BTreeSet<(u64, ChannelId)>,
    blocked: BTreeMap<ChannelId, Blockage>,
}

impl DeliveryScheduler {
    /// Creates a scheduler that runs up to `concurrency` deliveries at once.
    pub fn new(concurrency: usize) -> DeliveryScheduler {
        DeliveryScheduler {
            free_slots: concurrency,
            free_retry_slots: concurrency.div_ceil(2),
            phases: BTreeMap::new(),
            queue: VecDeque::new(),
            retries: VecDeque::new(),
            last_was_retry: false,
            pauses: BTreeSet::new(),
            blocked: BTreeMap::new(),
        }
    }

    /// Records that messages were, or may have been, written to a channel. Returns whether that made it ready
    /// for a delivery.
    pub fn notify_write(&mut self, channel: ChannelId) -> bool {
        match self.phases.get_mut(&channel) {
            None => {
                self.enqueue(channel);
                return true;
            }
            Some(ChannelPhase::InFlight { write_notified, .. }) => *write_notified = true,
            Some(ChannelPhase::Queued | ChannelPhase::Paused) => {}
        }
        false
    }

    /// Resumes all paused channels, after a workload was deployed or deleted, or a restore ended.
    pub fn notify_deploy(&mut self) {
        for phase in self.phases.values_mut() {
            if let ChannelPhase::InFlight { deploy_notified, .. } = phase {
                *deploy_notified = true;
            }
        }
        std::mem::take(&mut self.pauses).into_iter().for_each(|(_, channel)| self.enqueue(channel));
    }

    /// Drops the channels of shards that this node no longer owns. A channel with a delivery in flight is
    /// dropped when the delivery ends.
    pub fn retain(&mut self, is_own: impl Fn(ShardId) -> bool) {
        self.phases.retain(|channel, phase| {
            is_own(channel.from.shard) || matches!(phase, ChannelPhase::InFlight { .. })
        });
        self.queue.retain(|channel| is_own(channel.from.shard));
        self.retries.retain(|channel| is_own(channel.from.shard));
        self.pauses.retain(|(_, channel)| is_own(channel.from.shard));
        self.blocked.retain(|channel, _| is_own(channel.from.shard));
    }

    /// Returns the next channel to deliver, if a slot is free. The caller must report the outcome to
    /// [`DeliveryScheduler::finish`].
    pub fn start_next(&mut self, now: u64) -> Option<ChannelId> {
        while self.next_wakeup().is_some_and(|time| time <= now) {
            let (_, channel) = self.pauses.pop_first()?;
            debug_assert!(self.blocked.contains_key(&channel), "{channel:?} was paused without a reason");
            self.enqueue(channel);
        }
        let free_slots = self.free_slots.checked_sub(1)?;
        // Alternate between the queues, so that neither starves the other while slots are scarce.
        let may_retry = self.free_retry_slots > 0 && !self.retries.is_empty();
        let is_retry = may_retry && (self.queue.is_empty() || !self.last_was_retry);
        let channel = if is_retry { self.retries.pop_front() } else { self.queue.pop_front() }?;
        self.free_slots = free_slots;
        self.free_retry_slots -= usize::from(is_retry);
        self.last_was_retry = is_retry;
        let phase = ChannelPhase::InFlight { write_notified: false, deploy_notified: false, is_retry };
        let previous = self.phases.insert(channel.clone(), phase);
        debug_assert_eq!(previous, Some(ChannelPhase::Queued), "{channel:?} started without being queued");
        Some(channel)
    }

    /// Records the outcome of a delivery. A delivery on a shard that another node now owns counts as empty.
    pub fn finish(&mut self, now: u64, channel: ChannelId, outcome: Result<DeliveryProgress, BlockReason>) {
        let Some(ChannelPhase::InFlight { write_notified, deploy_notified, is_retry }) =
            self.phases.remove(&channel)
        else {
            return;
        };
        self.free_slots += 1;
        self.free_retry_slots += usize::from(is_retry);
        let blocked_since = self.blocked.remove(&channel).map_or(now, |blockage| blockage.since);
        match outcome {
            Ok(DeliveryProgress::Empty) if !write_notified => {}
            Ok(_) => self.enqueue(channel),
            Err(reason) => {
                let is_slow_retry = matches!(reason.waits_for(), WaitReason::Deploy | WaitReason::Upgrade)
                    && !deploy_notified;
                let retry_time = now + if is_slow_retry { SLOW_RETRY_MS } else { RETRY_MS };
                self.blocked.insert(channel.clone(), Blockage { since: blocked_since, reason });
                self.pauses.insert((retry_time, channel.clone()));
                self.phases.insert(channel, ChannelPhase::Paused);
            }
        }
    }

    /// Returns the time at which the next pause ends.
    pub fn next_wakeup(&self) -> Option<u64> {
        self.pauses.first().map(|(time, _)| *time)
    }

    pub fn blocked(&self) -> &BTreeMap<ChannelId, Blockage> {
        &self.blocked
    }

    fn enqueue(&mut self, channel: ChannelId) {
        let previous = self.phases.insert(channel.clone(), ChannelPhase::Queued);
        debug_assert!(
            matches!(previous, None | Some(ChannelPhase::Paused)),
            "{channel:?} is already queued or in flight"
        );
        let queue = if self.blocked.contains_key(&channel) { &mut self.retries } else { &mut self.queue };
        queue.push_back(channel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn channel_id(shard: u32) -> ChannelId {
        let source = WorkloadShard { shard: ShardId(shard), workload: Arc::from("w") };
        ChannelId { from: source, to: Arc::from("w"), shard: ShardId(9) }
    }

    #[test]
    fn busy_channels_are_served_round_robin() {
        let mut channels = DeliveryScheduler::new(1);
        assert_eq!(
            [3, 1, 3, 2].map(|shard| channels.notify_write(channel_id(shard))),
            [true, true, false, true]
        );
        channels.retain(|shard| shard != ShardId(1));
        let turns = [(); 4].map(|()| {
            let channel = channels.start_next(0).unwrap();
            assert_eq!(channels.start_next(0), None, "only one slot is free");
            channels.finish(0, channel.clone(), Ok(DeliveryProgress::Delivered));
            channel.from.shard.0
        });
        assert_eq!(turns, [3, 2, 3, 2]);
    }

    #[test]
    fn blockage_lasts_until_success() {
        let mut channels = DeliveryScheduler::new(1);
        channels.notify_write(channel_id(1));
        for now in [0, RETRY_MS] {
            let channel = channels.start_next(now).unwrap();
            channels.finish(now, channel, Err(BlockReason::Full("full".into())));
        }
        assert_eq!(
            (channels.blocked()[&channel_id(1)].since, channels.next_wakeup()),
            (0, Some(2 * RETRY_MS))
        );
        let channel = channels.start_next(2 * RETRY_MS).unwrap();
        channels.finish(2 * RETRY_MS, channel, Ok(DeliveryProgress::Empty));
        assert!(channels.blocked().is_empty() && channels.phases.is_empty());
    }

    #[test]
    fn failing_channels_leave_slots_for_others() {
        let mut channels = DeliveryScheduler::new(4);
        for shard in 0..20 {
            channels.notify_write(channel_id(shard));
        }
        while let Some(channel) = channels.start_next(0) {
            channels.finish(0, channel, Err(BlockReason::NotServed("timed out".into())));
        }
        let stuck: Vec<ChannelId> = std::iter::from_fn(|| channels.start_next(RETRY_MS)).collect();
        assert_eq!(stuck.len(), 2);
        channels.notify_write(channel_id(99));
        assert_eq!(channels.start_next(RETRY_MS), Some(channel_id(99)));

        // A channel that recovers returns its slot, and no longer counts as a retry.
        channels.finish(RETRY_MS, stuck[0].clone(), Ok(DeliveryProgress::Delivered));
        let next: Vec<ChannelId> = std::iter::from_fn(|| channels.start_next(RETRY_MS)).collect();
        assert_eq!(next, [channel_id(2), stuck[0].clone()]);
    }
}
