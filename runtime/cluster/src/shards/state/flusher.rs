//! Applies the logs to the database, one round at a time, with one commit for all shards in a round.
//!
//! Followers keep nothing in memory, so a flush reads committed entries from the logs. Once a round is
//! durable, the shell is notified that the logs can purge its entries, except for a short tail.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use shardloom_sharding::ids::{NodeId, Position, ShardId, Tail};
use shardloom_sharding::protocol::messages::ShardEpoch;
use shardloom_sharding::protocol::node::{RetentionCutoff, SnapshotTransfer};
use shardloom_sharding::protocol::record::SnapshotId;
use shardloom_store::{LogId, Wal};
use tokio::sync::mpsc;

use super::db::{CurrentCopy, StateDb};
use super::db_writer::DbWriter;
use super::error::StateError;
use super::fold::Fold;
use super::keys::StateCopy;
use super::limits::{
    COPY_LOG_DISK_DIVISOR, FLUSH_PAUSE, FLUSH_RETRY, FLUSH_SHARD_BYTES_MAX, FULL_ROUND_SHARDS,
    RETAINED_ENTRIES, STALL_POLL,
};
use super::states::ServedStates;
use super::unflushed::{FlushAction, Unflushed};
use crate::blocking::blocking;
use crate::shards::log_entries::ShardLogReader;

/// An event from the state layer to the protocol shell.
#[derive(Debug)]
pub(crate) enum StateEvent {
    /// These copies are durable, so their logs can purge entries.
    Compact(Vec<Compaction>),
    /// This copy has lost rows that its log cannot restore.
    Damaged(StateCopy),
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

/// The result of one commit.
#[derive(Debug, Default)]
pub(super) struct FlushOutcome {
    pub(super) flushed: Vec<FlushResult>,
    /// The shards that have more entries than one commit takes.
    unfinished: Vec<(ShardId, Position)>,
}

impl Flusher {
    /// Flushes until the node stops. Fails if the disk fails or the log is damaged, and the process must then
    /// exit.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, a round in progress still completes, but is not reported.
    pub(crate) async fn run(self) -> Result<(), StateError> {
        loop {
            match self.unflushed.next_action(Instant::now()) {
                FlushAction::Flush(mut round) => {
                    while !round.is_empty() {
                        while self.db.store.is_stalled() {
                            tokio::time::sleep(STALL_POLL).await;
                        }
                        let part = self.next_part(&mut round);
                        self.flush(part, &mut round).await?;
                        if round.is_empty() || self.db.space().is_full() {
                            tokio::time::sleep(FLUSH_PAUSE).await;
                        }
                    }
                }
                FlushAction::Delete(copies) => self.delete(copies).await?,
                FlushAction::Wait(deadline) => {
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
        let mut round_result = blocking(move || flush_round(&db, &log, &unflushed, &shards)).await;
        if let Ok(outcome) = &mut round_result {
            outcome.unfinished.retain(|(shard, _)| remaining.iter().all(|(other, _)| other != shard));
            remaining.append(&mut outcome.unfinished);
        }
        if remaining.is_empty() || round_result.is_err() {
            self.unflushed.finish_round();
        }
        let flush_results = match round_result {
            Ok(outcome) => outcome.flushed,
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
        self.states.flushes().add(flush_results.len(), started.elapsed());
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
        let state = self.db.current(copy.shard).meta.total_bytes();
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
        let (db, deleted) = (self.db.clone(), copies.clone());
        match blocking(move || db.delete(&copies)).await {
            Ok(()) => deleted.into_iter().for_each(|copy| self.unflushed.record_deleted(copy)),
            Err(error) if error.is_retryable() => {
                tracing::warn!(%error, "cannot delete old state; retrying");
                tokio::time::sleep(FLUSH_RETRY).await;
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

/// Applies the logs of these shards up to their positions, in one commit. Skips a state that is damaged, or
/// that was replaced in the meantime.
pub(super) fn flush_round(
    db: &StateDb,
    log: &ShardLogReader,
    unflushed: &Unflushed,
    round: &[(ShardId, Position)],
) -> Result<FlushOutcome, StateError> {
    let (started, mut writer, mut outcome) = (Instant::now(), DbWriter::begin(db), FlushOutcome::default());
    for (shard, last) in round.iter().copied().collect::<BTreeMap<_, _>>() {
        let current = db.current(shard);
        // Check after the lookup, because a replacement is announced before the new copy becomes current.
        if db.is_damaged(shard) || unflushed.was_replaced(shard) {
            continue;
        }
        match flush_shard(db, log, &mut writer, &current, last) {
            Ok((result, bytes)) => {
                unflushed.record_stored(shard, bytes as u64);
                outcome.unfinished.extend((result.upto < last).then_some((shard, last)));
                outcome.flushed.push(result);
            }
            Err(StateError::Gap { .. }) if db.current(shard).copy != current.copy => {}
            // The copy may be rebuilt from its log, and then needs this flush.
            Err(error) if error.is_damage() => unflushed.record_applied(shard, last),
            Err(error) => return Err(error),
        }
    }
    writer.commit()?;
    let (shards, millis) = (outcome.flushed.len(), started.elapsed().as_millis() as u64);
    tracing::debug!(shards, millis, "state flushed");
    Ok(outcome)
}

/// Writes the next entries of one shard. Also returns their size. If a read fails, nothing was written.
fn flush_shard(
    db: &StateDb,
    log: &ShardLogReader,
    writer: &mut DbWriter<'_>,
    current: &CurrentCopy,
    last: Position,
) -> Result<(FlushResult, usize), StateError> {
    let mut fold = Fold::new(current.copy.shard, current.meta.clone(), db.requests(current)?);
    let bytes = fold.read(log, last, FLUSH_SHARD_BYTES_MAX)?;
    let result =
        FlushResult { copy: current.copy, upto: fold.meta.applied.position, purgeable: fold.purgeable() };
    if fold.meta.applied != current.meta.applied {
        let first_reply = fold.replies.keys().next();
        let partial_page =
            first_reply.map_or(Ok(Vec::new()), |first| db.partial_page(current.copy, *first))?;
        writer.write(current, fold, partial_page)?;
    }
    Ok((result, bytes))
}
