//! Wires the state layer together: the shell's handles, and the workers that run alongside it.

use std::sync::Arc;

use shardloom_store::Wal;
use tokio::sync::mpsc;

use super::db::StateDb;
use super::flusher::{Flusher, StateEvent};
use super::limits::{BATCHES_WAITING_MAX, EVENTS_WAITING_MAX, REQUESTS_WAITING_MAX, StateOptions};
use super::maintenance::Maintenance;
use super::opening::OpenedStateDb;
use super::replay::Replayer;
use super::served::Submission;
use super::snapshot::{SnapshotRateLimiter, SnapshotReceiver, SnapshotRequest};
use super::states::ServedStates;
use super::unflushed::Unflushed;
use crate::shards::log_entries::ShardLogReader;
use shardloom_control::Settings;

/// The protocol shell's handles to the state layer.
pub(crate) struct StateLinks {
    /// The served states.
    pub(crate) states: Arc<ServedStates>,
    pub(crate) db: Arc<StateDb>,
    /// Tracks the entries that are not in the database yet.
    pub(crate) unflushed: Arc<Unflushed>,
    /// Opens states for serving.
    pub(crate) replay: Replayer,
    /// Batches submitted by calls.
    pub(crate) batches: mpsc::Receiver<Submission>,
    /// Requests to send snapshots.
    pub(crate) snapshots: mpsc::Sender<SnapshotRequest>,
    /// Events from the flusher and from snapshot transfers.
    pub(crate) events: mpsc::Receiver<StateEvent>,
    /// The rate limit for sending snapshots.
    pub(crate) pace: Arc<SnapshotRateLimiter>,
    /// The sending side of `events`, for the snapshot sender.
    pub(crate) event_sender: mpsc::Sender<StateEvent>,
}

/// The workers that run alongside the shell.
pub(crate) struct StateWorkers {
    pub(crate) flusher: Flusher,
    pub(crate) maintenance: Maintenance,
    /// Receives snapshots.
    pub(crate) arrivals: Arc<SnapshotReceiver>,
    /// The snapshot sender's request queue.
    pub(crate) requests: mpsc::Receiver<SnapshotRequest>,
}

/// Creates the shell's handles and the workers for `opened_db`.
pub(crate) fn link(wal: &Wal, opened_db: OpenedStateDb, options: StateOptions) -> (StateLinks, StateWorkers) {
    let OpenedStateDb { db, garbage, .. } = opened_db;
    let unflushed = Arc::new(Unflushed::new(options));
    let (db, states) = (Arc::new(db), Arc::new(ServedStates::new(unflushed.clone())));
    unflushed.delete(garbage);
    let (submit, batches) = mpsc::channel(BATCHES_WAITING_MAX);
    let (event_sender, events) = mpsc::channel(EVENTS_WAITING_MAX);
    let (snapshots, requests) = mpsc::channel(REQUESTS_WAITING_MAX);
    let flusher = Flusher {
        db: db.clone(),
        wal: wal.clone(),
        states: states.clone(),
        unflushed: unflushed.clone(),
        events: event_sender.clone(),
    };
    let (events_sender, expire_every) = (event_sender.clone(), options.expire_every);
    let maintenance = Maintenance { db: db.clone(), wal: wal.clone(), events: events_sender, expire_every };
    let arrivals = Arc::new(SnapshotReceiver::new(db.clone(), unflushed.clone(), event_sender.clone()));
    let log = ShardLogReader::new(wal.clone());
    let replay = Replayer { db: db.clone(), log, unflushed: unflushed.clone(), submit };
    let pace = Arc::new(SnapshotRateLimiter::new(Settings::default().move_rate_bytes()));
    let links = StateLinks { states, db, unflushed, replay, batches, snapshots, events, pace, event_sender };
    (links, StateWorkers { flusher, maintenance, arrivals, requests })
}
