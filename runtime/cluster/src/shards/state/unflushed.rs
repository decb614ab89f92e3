//! Tracks the writes of each shard that are not yet in the database, and the shards whose flush is on hold.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use parking_lot::{Mutex, MutexGuard};
use shardloom_sharding::ids::{Position, ShardId};
use tokio::sync::{Notify, watch};

use super::backlog::{BacklogStats, WriterQueue};
use super::keys::StateCopy;
use super::limits::StateOptions;

/// The lag of one shard's state behind its log.
#[derive(Clone, Copy, Debug, Default)]
struct ShardLag {
    /// The position up to which the log may be flushed.
    last_position: Position,
    /// The bytes logged since the last flush.
    bytes: u64,
    /// The memory of the entries that this node wrote as the shard's owner.
    owned_bytes: u64,
    /// The bytes of state that the unflushed entries remove.
    freed_bytes: u64,
    /// The last entry that removes data, once enough is removed to justify a flush. Flushing it reclaims disk
    /// space.
    frees_upto: Position,
}

impl ShardLag {
    fn is_large(&self, options: &StateOptions) -> bool {
        self.bytes >= options.flush_bytes || self.frees_upto > Position(0)
    }
}

#[derive(Debug, Default)]
struct UnflushedInner {
    shards: BTreeMap<ShardId, ShardLag>,
    bytes: u64,
    /// The sum of all `owned_bytes` in `shards` and `flushing`.
    owned_bytes: u64,
    /// The time since which there have been unflushed writes.
    unflushed_since: Option<Instant>,
    hold_counts: BTreeMap<ShardId, u32>,
    /// The shards of the current round, each with its owned bytes that are not stored yet.
    flushing: BTreeMap<ShardId, u64>,
    /// The shards whose state was replaced or dropped since the current round started. The round's
    /// information about them is stale.
    replaced: BTreeSet<ShardId>,
    garbage: BTreeSet<StateCopy>,
}

/// Tracks the data to flush and to delete. Each write only does a little cheap bookkeeping here.
#[derive(Debug, Default)]
pub(crate) struct Unflushed {
    options: StateOptions,
    inner: Mutex<UnflushedInner>,
    wake: Notify,
    rounds: watch::Sender<u64>,
    writers: WriterQueue,
}

/// The flusher's next action.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum FlushAction {
    /// Flush each shard up to its position, then call [`Unflushed::finish_round`].
    Flush(Vec<(ShardId, Position)>),
    /// Delete the rows of these copies.
    Delete(Vec<StateCopy>),
    /// Wait until this time, or until woken.
    Wait(Option<Instant>),
}

impl Unflushed {
    pub(crate) fn new(options: StateOptions) -> Unflushed {
        Unflushed { options, ..Unflushed::default() }
    }

    pub(crate) fn options(&self) -> &StateOptions {
        &self.options
    }

    fn inner(&self) -> MutexGuard<'_, UnflushedInner> {
        self.inner.lock()
    }

    /// Returns the backlog at which all shards are flushed. It leaves space for the writes during the flush.
    fn owned_flush_bytes(&self) -> u64 {
        self.options.unflushed_bytes_max / 2
    }

    /// Counts a write to an owned shard, once the backlog is below its limit. Returns false if it stays above
    /// the limit for too long.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe. If the caller does not write after all, the bytes count until the shard's next flush.
    pub(crate) async fn admit(&self, shard: ShardId, bytes: u64) -> bool {
        let reserve = || {
            let mut inner = self.inner();
            if inner.has_backlog_of(self.options.unflushed_bytes_max) {
                self.wake.notify_one();
                return false;
            }
            if (inner.owned_bytes + 1..=inner.owned_bytes + bytes).contains(&self.owned_flush_bytes()) {
                self.wake.notify_one();
            }
            inner.owned_bytes += bytes;
            inner.shards.entry(shard).or_default().owned_bytes += bytes;
            true
        };
        // Boxed, because waiting is rare and would enlarge the future of every write.
        reserve() || Box::pin(self.writers.wait(self.options.backlog_wait, reserve)).await
    }

    /// Reverts the accounting of an admitted write that its caller will retry, so that it counts only once.
    pub(crate) fn refund(&self, shard: ShardId, bytes: u64) {
        let mut inner = self.inner();
        let Some(lag) = inner.shards.get_mut(&shard) else { return };
        let bytes = bytes.min(lag.owned_bytes);
        lag.owned_bytes -= bytes;
        inner.owned_bytes -= bytes;
        self.writers.wake();
    }

    /// Records that the current round has stored `bytes` more of a shard's log.
    pub(crate) fn record_stored(&self, shard: ShardId, bytes: u64) {
        let mut inner = self.inner();
        let Some(remaining) = inner.flushing.get_mut(&shard) else { return };
        let bytes = bytes.min(*remaining);
        *remaining -= bytes;
        inner.owned_bytes -= bytes;
        self.writers.wake();
    }

    pub(crate) fn backlog_stats(&self) -> BacklogStats {
        let bytes = self.inner().backlog_bytes();
        self.writers.stats(bytes)
    }

    /// Records that a shard's log has grown.
    pub(crate) fn record_logged(&self, shard: ShardId, bytes: u64) {
        let mut inner = self.inner();
        inner.bytes += bytes;
        let lag = inner.shards.entry(shard).or_default();
        lag.bytes += bytes;
        let large = lag.bytes >= self.options.flush_bytes && lag.bytes - bytes < self.options.flush_bytes;
        let has_crossed_limit = inner.bytes >= self.options.flush_total_bytes
            && inner.bytes - bytes < self.options.flush_total_bytes;
        let first = inner.start_timer();
        drop(inner);
        if first || large || has_crossed_limit {
            self.wake.notify_one();
        }
    }

    /// Records that the log entry at position `position` removes `bytes` of the shard's state.
    pub(crate) fn record_freed(&self, shard: ShardId, position: Position, bytes: u64) {
        let mut inner = self.inner();
        let lag = inner.shards.entry(shard).or_default();
        lag.freed_bytes += bytes;
        if lag.freed_bytes >= self.options.flush_bytes {
            lag.frees_upto = position;
        }
    }

    /// Records that a shard's log may be flushed up to `applied_position`.
    pub(crate) fn record_applied(&self, shard: ShardId, applied_position: Position) {
        let mut inner = self.inner();
        let lag = inner.shards.entry(shard).or_default();
        lag.last_position = applied_position.max(lag.last_position);
        let frees = lag.frees_upto > Position(0);
        let first = inner.start_timer();
        drop(inner);
        if first || frees {
            self.wake.notify_one();
        }
    }

    /// Marks a shard's state as replaced or dropped. Call this before the change, so that anyone who sees the
    /// new state also sees the mark.
    pub(crate) fn mark_replaced(&self, shard: ShardId) {
        let mut inner = self.inner();
        inner.replaced.insert(shard);
        if let Some(lag) = inner.shards.remove(&shard) {
            inner.bytes -= lag.bytes;
            inner.owned_bytes -= lag.owned_bytes;
            self.writers.wake();
        }
    }

    /// Returns whether the shard was marked as replaced since the current round started.
    pub(crate) fn was_replaced(&self, shard: ShardId) -> bool {
        self.inner().replaced.contains(&shard)
    }

    /// Schedules the rows of these copies for deletion, once everything submitted to the write-ahead log so
    /// far is durable.
    pub(crate) fn delete(&self, copies: impl IntoIterator<Item = StateCopy>) {
        self.inner().garbage.extend(copies);
        self.wake.notify_one();
    }

    /// Records that the rows of a copy have been deleted.
    pub(crate) fn record_deleted(&self, copy: StateCopy) {
        self.inner().garbage.remove(&copy);
    }

    /// Returns the flusher's next action.
    pub(crate) fn next_action(&self, now: Instant) -> FlushAction {
        let mut inner = self.inner();
        let is_overdue = inner.unflushed_since.is_some_and(|since| now >= since + self.options.flush_every);
        let should_flush_all = is_overdue
            || inner.bytes >= self.options.flush_total_bytes
            || inner.has_backlog_of(self.owned_flush_bytes());
        let UnflushedInner { shards, hold_counts: held_shards, .. } = &*inner;
        let is_due = |(shard, lag): &(&ShardId, &ShardLag)| {
            (should_flush_all || lag.is_large(&self.options))
                && lag.last_position > Position(0)
                && !held_shards.contains_key(shard)
        };
        let due: Vec<(ShardId, ShardLag)> =
            shards.iter().filter(is_due).map(|(shard, lag)| (*shard, *lag)).collect();
        if is_overdue {
            inner.unflushed_since = Some(now);
        }
        if due.is_empty() {
            let held_shards = &inner.hold_counts;
            let garbage = inner.garbage.iter().filter(|copy| !held_shards.contains_key(&copy.shard));
            let garbage: Vec<StateCopy> = garbage.copied().collect();
            return match garbage.is_empty() {
                true => {
                    FlushAction::Wait(inner.unflushed_since.map(|since| since + self.options.flush_every))
                }
                false => FlushAction::Delete(garbage),
            };
        }
        for (shard, lag) in &due {
            inner.shards.remove(shard);
            *inner.flushing.entry(*shard).or_default() += lag.owned_bytes;
            inner.bytes -= lag.bytes;
            if lag.frees_upto > lag.last_position {
                inner.shards.insert(
                    *shard,
                    ShardLag { last_position: Position(0), bytes: 0, owned_bytes: 0, ..*lag },
                );
            }
        }
        inner.replaced.clear();
        if inner.shards.is_empty() {
            inner.unflushed_since = None;
        }
        FlushAction::Flush(due.into_iter().map(|(shard, lag)| (shard, lag.last_position)).collect())
    }

    /// Ends the current round.
    pub(crate) fn finish_round(&self) {
        let mut inner = self.inner();
        let remaining_bytes: u64 = std::mem::take(&mut inner.flushing).into_values().sum();
        inner.owned_bytes -= remaining_bytes;
        drop(inner);
        self.writers.wake();
        self.rounds.send_modify(|rounds| *rounds += 1);
    }

    /// Waits until there may be work to do.
    pub(crate) async fn woken(&self) {
        self.wake.notified().await;
    }

    /// Prevents flushing a shard and deleting its rows, until the returned guard is dropped.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped before it completes, the hold is released.
    pub(crate) async fn hold(self: &Arc<Self>, shard: ShardId) -> FlushHold {
        let mut rounds = self.rounds.subscribe();
        *self.inner().hold_counts.entry(shard).or_default() += 1;
        self.writers.wake();
        let hold = FlushHold { unflushed: self.clone(), shard };
        while self.inner().flushing.contains_key(&shard) {
            if rounds.changed().await.is_err() {
                break;
            }
        }
        hold
    }
}

impl UnflushedInner {
    /// Returns the owned bytes that wait only for the flusher. A backup that holds a shard has its own limit.
    fn backlog_bytes(&self) -> u64 {
        let ready = self
            .shards
            .iter()
            .filter(|(shard, lag)| lag.last_position > Position(0) && !self.hold_counts.contains_key(shard));
        ready.map(|(_, lag)| lag.owned_bytes).chain(self.flushing.values().copied()).sum()
    }

    fn has_backlog_of(&self, bytes: u64) -> bool {
        // The first comparison spares most writes the walk over all shards.
        self.owned_bytes >= bytes && self.backlog_bytes() >= bytes
    }

    fn start_timer(&mut self) -> bool {
        let first = self.unflushed_since.is_none();
        self.unflushed_since.get_or_insert_with(Instant::now);
        first
    }
}

/// A guard that prevents flushing a shard.
#[derive(Debug)]
pub(crate) struct FlushHold {
    unflushed: Arc<Unflushed>,
    shard: ShardId,
}

impl FlushHold {
    /// Returns the bytes of the shard's log that are in memory, waiting to be flushed.
    pub(crate) fn waiting_bytes(&self) -> u64 {
        self.unflushed.inner().shards.get(&self.shard).map_or(0, |lag| lag.bytes)
    }
}

impl Drop for FlushHold {
    fn drop(&mut self) {
        let mut inner = self.unflushed.inner();
        if let Some(count) = inner.hold_counts.get_mut(&self.shard) {
            *count -= 1;
            if *count == 0 {
                inner.hold_counts.remove(&self.shard);
            }
        }
        drop(inner);
        self.unflushed.wake.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt;

    use super::*;

    const SHARD: ShardId = ShardId(1);

    #[test]
    fn flushes_by_size_and_age() {
        let unflushed = Unflushed::default();
        let start = Instant::now();
        assert_eq!(unflushed.next_action(start), FlushAction::Wait(None));
        unflushed.record_logged(SHARD, StateOptions::default().flush_bytes);
        assert!(
            matches!(unflushed.next_action(start), FlushAction::Wait(Some(_))),
            "nothing of it is committed"
        );
        unflushed.record_applied(SHARD, Position(7));
        unflushed.record_logged(ShardId(2), 1);
        unflushed.record_applied(ShardId(2), Position(1));
        assert_eq!(unflushed.next_action(start), FlushAction::Flush(vec![(SHARD, Position(7))]));
        assert!(matches!(unflushed.next_action(start), FlushAction::Wait(Some(_))));
        let later = start + StateOptions::default().flush_every + Duration::from_secs(1);
        assert_eq!(unflushed.next_action(later), FlushAction::Flush(vec![(ShardId(2), Position(1))]));
        assert_eq!(unflushed.next_action(later), FlushAction::Wait(None));
    }

    #[tokio::test]
    async fn hold_reports_waiting_bytes() {
        let unflushed = Arc::new(Unflushed::default());
        let hold = unflushed.hold(SHARD).await;
        unflushed.record_logged(SHARD, 5);
        unflushed.record_logged(ShardId(2), 7);
        assert_eq!(hold.waiting_bytes(), 5);
    }

    #[tokio::test]
    async fn hold_blocks_flush_and_deletion() {
        let unflushed = Arc::new(Unflushed::default());
        let copy = StateCopy { shard: SHARD, generation: 1 };
        unflushed.record_applied(SHARD, Position(7));
        unflushed.delete([copy]);
        let hold = unflushed.hold(SHARD).await;
        let later = Instant::now() + StateOptions::default().flush_every + Duration::from_secs(1);
        assert!(matches!(unflushed.next_action(later), FlushAction::Wait(Some(_))));
        drop(hold);
        let later = later + StateOptions::default().flush_every;
        assert_eq!(unflushed.next_action(later), FlushAction::Flush(vec![(SHARD, Position(7))]));
        assert_eq!(unflushed.next_action(later), FlushAction::Delete(vec![copy]));
        unflushed.record_deleted(copy);
        assert_eq!(unflushed.next_action(later), FlushAction::Wait(None));
        // A hold waits for a flush in progress.
        let hold_guard = unflushed.hold(SHARD);
        tokio::pin!(hold_guard);
        assert!(futures::poll!(&mut hold_guard).is_pending());
        unflushed.finish_round();
        hold_guard.await;
    }

    fn backlogged(backlog_wait: Duration) -> Arc<Unflushed> {
        let options = StateOptions { unflushed_bytes_max: 100, backlog_wait, ..StateOptions::default() };
        let unflushed = Arc::new(Unflushed::new(options));
        assert_eq!(unflushed.admit(SHARD, 100).now_or_never(), Some(true));
        unflushed.record_applied(SHARD, Position(1));
        unflushed
    }

    #[tokio::test]
    async fn writer_resumes_during_round() {
        let unflushed = backlogged(Duration::from_secs(600));
        let mut write = std::pin::pin!(unflushed.admit(ShardId(2), 10));
        assert!(futures::poll!(&mut write).is_pending());
        assert_eq!(unflushed.next_action(Instant::now()), FlushAction::Flush(vec![(SHARD, Position(1))]));
        assert!(futures::poll!(&mut write).is_pending(), "nothing is stored yet");
        unflushed.record_stored(SHARD, 30);
        assert!(write.await);
        assert_eq!(unflushed.backlog_stats().bytes, 70);
        unflushed.finish_round();
        assert_eq!(unflushed.inner().owned_bytes, 10);
        unflushed.refund(ShardId(2), 10);
        assert_eq!(unflushed.inner().owned_bytes, 0);
    }

    #[tokio::test]
    async fn flush_starts_before_writers_wait() {
        let unflushed = Unflushed::new(StateOptions { unflushed_bytes_max: 100, ..StateOptions::default() });
        assert!(unflushed.admit(SHARD, 49).await);
        unflushed.record_applied(SHARD, Position(1));
        unflushed.woken().await;
        assert!(matches!(unflushed.next_action(Instant::now()), FlushAction::Wait(Some(_))));
        assert!(unflushed.admit(SHARD, 1).await);
        assert_eq!(unflushed.woken().now_or_never(), Some(()));
        assert_eq!(unflushed.next_action(Instant::now()), FlushAction::Flush(vec![(SHARD, Position(1))]));
        assert_eq!(unflushed.backlog_stats().delayed, 0);
    }

    #[tokio::test]
    async fn stalled_database_rejects_writer() {
        let unflushed = backlogged(Duration::from_millis(10));
        assert!(!unflushed.admit(SHARD, 1).await);
        let expected = BacklogStats { bytes: 100, delayed: 1, rejected: 1, is_throttling: true };
        assert_eq!(unflushed.backlog_stats(), expected);
    }

    #[tokio::test]
    async fn only_flushable_owned_bytes_block_writers() {
        let unflushed = backlogged(Duration::ZERO);
        let _hold = unflushed.hold(SHARD).await;
        unflushed.record_logged(ShardId(2), 1_000);
        unflushed.record_applied(ShardId(2), Position(1));
        assert!(unflushed.admit(ShardId(3), 1_000).await);
        assert!(unflushed.admit(ShardId(4), 1).await);
    }

    #[test]
    fn large_removal_flushes_on_commit() {
        let (unflushed, now) = (Unflushed::default(), Instant::now());
        for position in [1, 2] {
            unflushed.record_logged(SHARD, 100);
            unflushed.record_freed(SHARD, Position(position), StateOptions::default().flush_bytes);
        }
        for end_position in [1, 2].map(Position) {
            assert!(matches!(unflushed.next_action(now), FlushAction::Wait(Some(_))));
            unflushed.record_applied(SHARD, end_position);
            assert_eq!(unflushed.next_action(now), FlushAction::Flush(vec![(SHARD, end_position)]));
        }
        assert_eq!(unflushed.next_action(now), FlushAction::Wait(None));
    }
}
