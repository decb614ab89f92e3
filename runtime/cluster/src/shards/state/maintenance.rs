//! The background work on stored state: compaction, scrubbing, the response to damage, and the removal of old
//! log entries and replies.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use shardloom_sharding::protocol::node::RetentionCutoff;
use shardloom_store::Wal;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::db::{CurrentCopy, StateDb};
use super::db_writer::DbWriter;
use super::error::StateError;
use super::flusher::{Compaction, StateEvent};
use super::limits::{
    COMPACTION_POLL, EXPIRY_LOG_BYTES_MAX, NO_SPACE_RETRY, SCRUB_BYTES_PER_SECOND, SCRUB_INTERVAL,
};
use super::repair;
use crate::blocking::blocking;
use crate::shards::log_entries::ShardLogReader;

/// Runs the background work.
#[derive(Debug)]
pub(crate) struct Maintenance {
    pub(super) db: Arc<StateDb>,
    pub(super) wal: Wal,
    pub(super) events: mpsc::Sender<StateEvent>,
    pub(super) expire_every: Duration,
}

impl Maintenance {
    /// Runs until the node stops. Fails if the disk fails, and the process must then exit.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, a step in progress still completes.
    pub(crate) async fn run(self) -> Result<(), StateError> {
        tokio::select! {
            failed = self.compact() => failed,
            failed = self.scrub() => failed,
            failed = self.handle_damage() => failed,
            failed = self.expire() => failed,
        }
    }

    /// Compacts on one thread. Unless it is far behind, it pauses half of the time, to leave the CPU and the
    /// disk to calls.
    async fn compact(&self) -> Result<(), StateError> {
        loop {
            let (store, started) = (self.db.store.clone(), Instant::now());
            match blocking(move || store.compact(SystemTime::now())).await {
                Ok(true) if self.db.store.is_compaction_urgent() => {}
                Ok(true) => sleep(started.elapsed()).await,
                Ok(false) => drop(timeout(COMPACTION_POLL, self.db.changed.notified()).await),
                Err(error) => wait_for_space(error.into(), "compact state").await?,
            }
        }
    }

    async fn scrub(&self) -> Result<(), StateError> {
        loop {
            let mut scrub = self.db.store.scrub();
            loop {
                let result;
                (result, scrub) = blocking(move || (scrub.verify_next(), scrub)).await;
                match result {
                    Ok(Some(bytes)) => {
                        sleep(Duration::from_secs_f64(bytes as f64 / SCRUB_BYTES_PER_SECOND)).await
                    }
                    Ok(None) => break,
                    Err(error) => wait_for_space(error.into(), "repair a table").await?,
                }
            }
            drop(scrub);
            sleep(SCRUB_INTERVAL).await;
        }
    }

    /// Rebuilds damaged copies from their logs if possible, and otherwise reports them to the protocol.
    async fn handle_damage(&self) -> Result<(), StateError> {
        loop {
            self.db.store.damage_found().await;
            for copy in self.db.damaged_copies() {
                let (db, log) = (self.db.clone(), ShardLogReader::new(self.wal.clone()));
                match blocking(move || repair::rebuild(&db, &log, copy)).await {
                    Ok(true) => {}
                    Err(error) if !error.is_retryable() => return Err(error),
                    // The shell is gone only when the node is shutting down.
                    Ok(false) | Err(_) => drop(self.events.send(StateEvent::Damaged(copy)).await),
                }
            }
        }
    }

    /// Removes the log entries and stored replies that are older than one interval. An idle shard would
    /// otherwise retain them, and the erased data in them, forever.
    async fn expire(&self) -> Result<(), StateError> {
        loop {
            let old_copies = self.db.current_copies();
            sleep(self.expire_every).await;
            // This removes the entries that the previous interval has purged. A log with this much live data
            // is retaining it for a replica, and is rewritten later.
            if self.wal.stats().live_bytes <= EXPIRY_LOG_BYTES_MAX {
                self.wal.expire_segments();
            }
            let compactions = old_copies.iter().map(|CurrentCopy { copy, meta }| Compaction {
                copy: *copy,
                upto: meta.applied.position,
                beyond: RetentionCutoff::default(),
            });
            let _ = self.events.send(StateEvent::Compact(compactions.collect())).await;
            let db = self.db.clone();
            if let Err(error) = blocking(move || forget_replies(&db, &old_copies)).await {
                wait_for_space(error, "delete old replies").await?;
            }
        }
    }
}

fn forget_replies(db: &StateDb, old_copies: &[CurrentCopy]) -> Result<(), StateError> {
    let mut writer = DbWriter::begin(db);
    let current: BTreeSet<_> = db.current_copies().into_iter().map(|current| current.copy).collect();
    for CurrentCopy { copy, meta } in old_copies.iter().filter(|old| current.contains(&old.copy)) {
        match writer.forget_replies(*copy, meta.applied.position) {
            Err(error) if error.is_damage() => {}
            result => result?,
        }
    }
    writer.commit()
}

/// Waits before a retry if the disk was full. Returns any other error.
async fn wait_for_space(error: StateError, action: &str) -> Result<(), StateError> {
    if !error.is_retryable() {
        return Err(error);
    }
    tracing::warn!(%error, "cannot {action}; retrying");
    sleep(NO_SPACE_RETRY).await;
    Ok(())
}
