//! Applies the logs to the database, one round at a time, with one checkpoint for all shards in a round.
//!
//! Followers keep nothing in memory, so a flush reads committed entries from the logs. Once a round is
//! durable, the shell is notified that the logs can purge its entries, except for a short tail.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use shardloom_sharding::ids::{NodeId, Position, ShardId, Tail};
use shardloom_sharding::protocol::messages::ShardEpoch;
use shardloom_sharding::protocol::node::{RetentionCutoff, SnapshotTransfer};
use shardloom_sharding::protocol::record::SnapshotId;
use shardloom_store::{LogId, Record, Wal};
use tokio::sync::mpsc;

use super::db::StateDb;
use super::error::StateError;
use super::fold::Fold;
use super::keys::StateCopy;
use super::limits::{
    COPY_LOG_DISK_DIVISOR, FLUSH_PAUSE, FLUSH_RETRY, FOLD_BYTES_MAX, FULL_ROUND_SHARDS, RETAINED_BYTES,
    RETAINED_ENTRIES,
};
use super::states::ServedStates;
use super::unflushed::{FlushAction, Unflushed};
use crate::blocking::blocking;
use crate::shards::log_entries::{LoggedEntry, ShardLogReader};
use crate::slots;

/// An event from the state layer to the protocol shell.
#[derive(Debug)]
pub(crate) enum StateEvent {
    /// These copies are durable, so their logs can purge entries.
    Compact(Vec<Compaction>),
    /// A received snapshot is complete and durable in its own copy.
    Arrived {
        from: NodeId,
        /// The shard, and the epoch under which it was sent.
        at: ShardEpoch,
        /// The last entry in the snapshot.
        base: Tail,
        snapshot: SnapshotId,
    },
    /// Progress of an outgoing snapshot.
    Sent {
        to: NodeId,
        /// The shard, and the epoch under which it is sent.
        at: ShardEpoch,
        transfer: SnapshotTransfer,
    },
}

/// The entries that a log may purge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Compaction {
    /// The copy that contains these entries.
    pub(crate) copy: StateCopy,
    /// The last entry that may be purged.
    pub(crate) upto: Position,
    /// The entries to purge even if a replica lacks them.
    pub(crate) beyond: RetentionCutoff,
}

/// How long the flusher sleeps when there is nothing to flush.
const IDLE_SLEEP: Duration = Duration::from_secs(3600);

/// Applies the logs to the database.
#[derive(Debug)]
pub(crate) struct Flusher {
    pub(crate) db: Arc<StateDb>,
    pub(crate) wal: Wal,
    pub(crate) states: Arc<ServedStates>,
    pub(crate) unflushed: Arc<Unflushed>,
    pub(crate) events: mpsc::Sender<StateEvent>,
}

/// The result of flushing one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FlushResult {
    pub(super) copy: StateCopy,
    pub(super) upto: Position,
    /// The log may purge entries up to this position.
    pub(super) purgeable: Position,
}

impl Flusher {
    /// Flushes until the node stops. Fails if the database or the log is damaged, and the process must then
    /// exit.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, a round in progress still completes, but is not reported.
    pub(crate) async fn run(self) -> Result<(), StateError> {
        tokio::select! {
            failed = self.work() => failed,
            () = self.db.broken() => Err(StateError::Broken),
        }
    }

    async fn work(&self) -> Result<(), StateError> {
        loop {
            match self.unflushed.next_action(Instant::now()) {
                FlushAction::Flush(mut round) => {
                    while !round.is_empty() {
                        let part = self.next_part(&mut round);
                        self.flush(part, &mut round).await?;
                        tokio::time::sleep(FLUSH_PAUSE).await;
                    }
                }
                FlushAction::Delete(copies) => self.delete(copies).await?,
                FlushAction::Wait(deadline) => {
                    let db = self.db.clone();
                    blocking(move || db.reclaim_space()).await?;
                    let deadline = deadline.unwrap_or_else(|| Instant::now() + IDLE_SLEEP);
                    // Check again after either a wakeup or a timeout.
                    let _ = tokio::time::timeout_at(deadline.into(), self.unflushed.woken()).await;
                }
            }
        }
    }

    /// Takes the next part to flush out of `round`. This is the whole round unless the disk is full. On a
    /// full disk it is the entries in the oldest log segment, so that the segment can be freed before the
    /// next part needs space.
    fn next_part(&self, round: &mut Vec<(ShardId, Position)>) -> Vec<(ShardId, Position)> {
        if !self.db.space().is_full() {
            return std::mem::take(round);
        }
        let oldest = self.wal.logs_in_oldest_segment().into_iter();
        let oldest: BTreeMap<ShardId, Position> =
            oldest.filter_map(|(log, last)| Some((log.as_shard()?, Position(last)))).collect();
        let mut part = Vec::new();
        for (shard, end_position) in round.iter() {
            let first = oldest.get(shard).map_or(Position(0), |last| *last.min(end_position));
            if first > self.db.current(*shard).meta.applied.position {
                part.push((*shard, first));
            }
        }
        if part.is_empty() {
            return round.split_off(round.len().saturating_sub(FULL_ROUND_SHARDS));
        }
        round.retain(|whole| !part.contains(whole));
        part
    }

    /// Flushes one part of a round. If there is no space, both this part and `remaining` are postponed.
    async fn flush(
        &self,
        part: Vec<(ShardId, Position)>,
        remaining: &mut Vec<(ShardId, Position)>,
    ) -> Result<(), StateError> {
        let (db, log, shards) = (self.db.clone(), ShardLogReader::new(self.wal.clone()), part.clone());
        let (unflushed, started) = (self.unflushed.clone(), Instant::now());
        let round_result = blocking(move || flush_round(&db, &log, &unflushed, &shards)).await;
        if remaining.is_empty() || round_result.is_err() {
            self.unflushed.finish_round();
        }
        let (flush_results, checkpoints) = match round_result {
            Ok(round_result) => round_result,
            Err(error) if error.is_retryable() => {
                tracing::warn!(%error, "cannot flush state, so its writes remain in the log; retrying");
                let all_shards = part.into_iter().chain(remaining.drain(..));
                let unreplaced_shards = all_shards.filter(|(shard, _)| !self.unflushed.was_replaced(*shard));
                unreplaced_shards
                    .for_each(|(shard, end_position)| self.unflushed.record_applied(shard, end_position));
                tokio::time::sleep(FLUSH_RETRY).await;
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        let elapsed = started.elapsed();
        // Record the checkpoint count before the logs purge anything, because the database must never be
        // older than the log assumes.
        let count = Bytes::copy_from_slice(&checkpoints.to_le_bytes());
        let checkpoint_write =
            self.wal.submit(vec![Record::Set { slot: slots::STATE_CHECKPOINTS, value: count }]).await?;
        // A reported flush must survive a crash.
        checkpoint_write.durable().await?;
        self.states.flushes().add(flush_results.len(), elapsed);
        for FlushResult { copy, upto: end_position, .. } in &flush_results {
            self.states.record_flushed(*copy, *end_position);
        }
        let compactions = flush_results.iter().map(|flush_results| self.compaction_for(flush_results));
        let compactions = compactions.filter(|compactions| compactions.upto > Position(0)).collect();
        // The shell is gone only when the node is shutting down.
        let _ = self.events.send(StateEvent::Compact(compactions)).await;
        Ok(())
    }

    fn compaction_for(&self, flush_result: &FlushResult) -> Compaction {
        let FlushResult { copy, upto: compact_position, purgeable: compactions } = *flush_result;
        let log = LogId::shard(copy.shard);
        // If enough entries are still unflushed, they are the retained tail.
        let unflushed_entries = self.wal.last_index(log).unwrap_or(0).saturating_sub(compact_position.0);
        let compact_position =
            if unflushed_entries >= RETAINED_ENTRIES as u64 { compact_position } else { compactions };
        let state: u64 = self.db.current(copy.shard).meta.bytes.values().sum();
        let options = self.unflushed.options();
        let retained_bytes = state.max(options.log_retained_bytes);
        let disk_budget = self.db.space().report().free_bytes / COPY_LOG_DISK_DIVISOR;
        let retained_for_copy = retained_bytes.max(options.log_retained_for_copy_bytes.min(disk_budget));
        let [lagging_cutoff, snapshot_cutoff] = [retained_bytes, retained_for_copy]
            .map(|bytes| Position(self.wal.purge_index_to_fit(log, bytes)).min(compact_position));
        Compaction {
            copy,
            upto: compact_position,
            beyond: RetentionCutoff { lagging: lagging_cutoff, snapshot: snapshot_cutoff },
        }
    }

    async fn delete(&self, copies: Vec<StateCopy>) -> Result<(), StateError> {
        // The records that make other copies current are already in the log. Once they are durable, these
        // copies are unreferenced.
        self.wal.submit(Vec::new()).await?.durable().await?;
        for copy in copies {
            let db = self.db.clone();
            match blocking(move || db.delete_some(copy)).await {
                Ok(true) => self.unflushed.record_deleted(copy),
                // Delete the rest after pending flushes have run.
                Ok(false) => {}
                Err(error) if error.is_retryable() => {
                    tracing::warn!(%error, "cannot delete old state; retrying");
                    tokio::time::sleep(FLUSH_RETRY).await;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

pub(super) fn flush_round(
    db: &StateDb,
    log: &ShardLogReader,
    unflushed: &Unflushed,
    round: &[(ShardId, Position)],
) -> Result<(Vec<FlushResult>, u64), StateError> {
    let started = Instant::now();
    let mut flush_results = Vec::with_capacity(round.len());
    for (shard, end_position) in round {
        flush_results.extend(flush_shard(db, log, unflushed, *shard, *end_position)?);
    }
    let checkpoints = db.checkpoint()?;
    tracing::debug!(
        shards = flush_results.len(),
        millis = started.elapsed().as_millis() as u64,
        "state flushed"
    );
    Ok((flush_results, checkpoints))
}

/// Applies one shard's log to its state. Returns `None` if the state is damaged or was replaced in the
/// meantime.
pub(super) fn flush_shard(
    db: &StateDb,
    log: &ShardLogReader,
    unflushed: &Unflushed,
    shard: ShardId,
    last_position: Position,
) -> Result<Option<FlushResult>, StateError> {
    let mut retained_tail = RetainedTail::default();
    loop {
        let current = db.current(shard);
        if db.is_damaged(shard) {
            return Ok(None);
        }
        // Check after the lookup, because a replacement is announced before the new copy becomes current.
        if unflushed.was_replaced(shard) {
            return Ok(None);
        }
        let applied = current.meta.applied.position;
        if applied >= last_position {
            let compactions = Position(applied.0.saturating_sub(retained_tail.entries()));
            return Ok(Some(FlushResult { copy: current.copy, upto: applied, purgeable: compactions }));
        }
        let entries = log.read(shard, applied.next(), last_position, FOLD_BYTES_MAX)?;
        if entries.first().is_none_or(|entry| entry.at.position != applied.next()) {
            if db.current(shard).copy != current.copy {
                return Ok(None);
            }
            return Err(StateError::Gap { shard, position: applied.next() });
        }
        let requests = db.requests(&current)?;
        let mut fold = Fold::new(shard, current.meta, requests);
        let bytes =
            entries.iter().filter_map(|entry| entry.batch.as_ref()).map(|batch| batch.len() as u64).sum();
        for entry in entries {
            retained_tail.push(&entry);
            fold.apply(entry)?;
        }
        if !db.store(current.copy, fold)? {
            return Ok(None);
        }
        unflushed.record_stored(shard, bytes);
    }
}

/// Computes how many of the last entries stay in the log.
#[derive(Debug, Default)]
struct RetainedTail {
    bytes: VecDeque<usize>,
}

impl RetainedTail {
    fn push(&mut self, entry: &LoggedEntry) {
        self.bytes.push_back(entry.batch.as_ref().map_or(0, Bytes::len));
        if self.bytes.len() > RETAINED_ENTRIES {
            self.bytes.pop_front();
        }
    }

    fn entries(&self) -> u64 {
        let mut sum = 0;
        let fitting_entries = self.bytes.iter().rev().take_while(|bytes| {
            sum += **bytes;
            sum <= RETAINED_BYTES
        });
        let fitting_entries = fitting_entries.count();
        // If all fit, assume that the entries from before this flush are small too.
        if fitting_entries == self.bytes.len() { RETAINED_ENTRIES as u64 } else { fitting_entries as u64 }
    }
}
