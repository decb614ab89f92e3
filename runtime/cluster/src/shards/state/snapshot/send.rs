//! Sends snapshots, with limits on concurrency and rate.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use shardloom_protocol::envelope::{self, EnvelopeError, MessageKind};
use shardloom_sharding::ids::{NodeId, ShardId};
use shardloom_sharding::protocol::messages::ShardEpoch;
use shardloom_sharding::protocol::node::SnapshotTransfer;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::super::db::{CurrentCopy, StateDb};
use super::super::error::StateError;
use super::super::flusher::StateEvent;
use super::super::limits::{
    SNAPSHOT_BURST, SNAPSHOT_INSTALL_WAIT, SNAPSHOT_PART_BYTES, SNAPSHOT_PART_WAIT, SNAPSHOTS_IN_FLIGHT,
    SNAPSHOTS_WAITING_MAX,
};
use super::super::meta::ShardMeta;
use super::super::scan::next_key;
use super::super::unflushed::Unflushed;
use super::part::{PartVerdict, RowDigest, SnapshotPart};
use crate::blocking::blocking;
use crate::nodes::peers::{PeerError, Peers};
use crate::shards::seals::Seals;

/// A request to send a snapshot to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SnapshotRequest {
    pub(crate) recipient: NodeId,
    /// The shard and its epoch.
    pub(crate) shard_epoch: ShardEpoch,
}

/// Sends requested snapshots. A repeated request for a transfer in progress is ignored.
#[derive(Debug)]
pub(crate) struct SnapshotSender {
    pub(crate) source: SnapshotSource,
    pub(crate) requests: mpsc::Receiver<SnapshotRequest>,
}

/// The resources that are needed to read and send snapshots.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotSource {
    pub(crate) db: Arc<StateDb>,
    pub(crate) unflushed: Arc<Unflushed>,
    pub(crate) seals: Arc<Seals>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) rate_limiter: Arc<SnapshotRateLimiter>,
    pub(crate) events: mpsc::Sender<StateEvent>,
}

/// The reason why a snapshot was not sent.
#[derive(Debug, thiserror::Error)]
enum SnapshotSendError {
    #[error(transparent)]
    State(#[from] StateError),
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error(transparent)]
    Envelope(#[from] EnvelopeError),
    #[error("the receiver rejected the snapshot: {0}")]
    Rejected(String),
    #[error("the shard is moving to a newer epoch")]
    Sealed,
}

impl SnapshotSender {
    /// Sends snapshots until the request channel closes.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future aborts all transfers, and their receivers discard them.
    pub(crate) async fn run(mut self) {
        let mut known_transfers: BTreeSet<(NodeId, ShardId)> = BTreeSet::new();
        let mut queue: VecDeque<SnapshotRequest> = VecDeque::new();
        // The owner repeats its request until the recipient has installed a snapshot, which takes a moment.
        let mut installing: BTreeMap<(NodeId, ShardId), (SnapshotRequest, Instant)> = BTreeMap::new();
        let mut send_tasks: JoinSet<(SnapshotRequest, Duration)> = JoinSet::new();
        loop {
            while send_tasks.len() < SNAPSHOTS_IN_FLIGHT
                && let Some(request) = queue.pop_front()
            {
                let source = self.source.clone();
                send_tasks.spawn(async move { (request, source.send_and_log(request).await) });
            }
            tokio::select! {
                request = self.requests.recv() => {
                    let Some(request) = request else { return };
                    let key = (request.recipient, request.shard_epoch.shard);
                    let is_installing =
                        installing.get(&key).is_some_and(|(sent, until)| *sent == request && Instant::now() < *until);
                    if !is_installing && queue.len() < SNAPSHOTS_WAITING_MAX && known_transfers.insert(key) {
                        queue.push_back(request);
                    }
                }
                Some(sent) = send_tasks.join_next(), if !send_tasks.is_empty() => match sent {
                    Ok((request, duration)) => {
                        let (key, now) = ((request.recipient, request.shard_epoch.shard), Instant::now());
                        known_transfers.remove(&key);
                        installing.retain(|_, (_, until)| now < *until);
                        installing.insert(key, (request, now + duration.min(SNAPSHOT_INSTALL_WAIT)));
                    }
                    // The failed request is unknown, so forget all of them. The protocol will request them
                    // again.
                    Err(_) => known_transfers.clear(),
                }
            }
        }
    }
}

impl SnapshotSource {
    /// Returns the duration of the transfer, or zero if it has failed.
    async fn send_and_log(&self, request: SnapshotRequest) -> Duration {
        let SnapshotRequest { recipient: to, shard_epoch: ShardEpoch { shard, epoch } } = request;
        let started = Instant::now();
        match self.send(request).await {
            Ok(bytes) => {
                let millis = started.elapsed().as_millis() as u64;
                tracing::info!(%shard, %epoch, %to, bytes, millis, "sent shard snapshot");
                return started.elapsed();
            }
            Err(error @ (SnapshotSendError::State(_) | SnapshotSendError::Rejected(_))) => {
                tracing::warn!(%shard, %epoch, %to, %error, "cannot send shard snapshot");
            }
            Err(error) => tracing::debug!(%shard, %epoch, %to, %error, "cannot send shard snapshot"),
        }
        Duration::ZERO
    }

    /// Sends one snapshot, and returns the number of bytes sent. Flushes continue during the transfer, so
    /// each row is from the start of the transfer or later. The receiver starts from the initial meta record,
    /// and replays the entries since then.
    async fn send(
        &self,
        SnapshotRequest { recipient: to, shard_epoch: at }: SnapshotRequest,
    ) -> Result<usize, SnapshotSendError> {
        let current = self.start_transfer(to, at).await;
        let random = getrandom::u64().map_err(|error| StateError::Random(error.to_string()));
        let (transfer, mut digest) = (random?, RowDigest::default());
        let (mut start, mut sent, mut row_bytes) = (Some(Bytes::new()), 0, 0);
        for number in 0.. {
            let Some(start_key) = start.take() else { break };
            let (db, copy, bytes_max) = (self.db.clone(), current.copy, self.rate_limiter.part_bytes());
            let rows = blocking(move || db.rows(copy, &start_key, bytes_max)).await?;
            let part_bytes: usize = rows.iter().map(|(key, value)| key.len() + value.len()).sum();
            start = rows.last().filter(|_| part_bytes >= bytes_max).map(|(key, _)| next_key(key));
            // Check after reading. No row of a copy is deleted while that copy is in use.
            if self.seals.get(at.shard) != at.epoch || self.db.current(at.shard).copy != current.copy {
                return Err(SnapshotSendError::Sealed);
            }
            digest.update(&rows);
            row_bytes += part_bytes as u64;
            let end = start.is_none().then(|| digest.finish(current.meta.encode()));
            let part =
                envelope::encode(MessageKind::Snapshot, &SnapshotPart { at, transfer, number, rows, end })?;
            sent += part.len();
            self.rate_limiter.wait(part.len()).await;
            let response = self.peers.fetch_bulk(to, part, SNAPSHOT_PART_WAIT).await?;
            let verdict: PartVerdict = envelope::decode(MessageKind::SnapshotReply, &response)?;
            verdict.map_err(SnapshotSendError::Rejected)?;
            self.report(to, at, &current.meta, row_bytes).await;
        }
        Ok(sent)
    }

    /// Reports the position from which the log is needed, before the log can drop any later entry.
    async fn start_transfer(&self, recipient: NodeId, shard_epoch: ShardEpoch) -> CurrentCopy {
        let _hold = self.unflushed.hold(shard_epoch.shard).await;
        let current = self.db.current(shard_epoch.shard);
        self.report(recipient, shard_epoch, &current.meta, 0).await;
        current
    }

    async fn report(&self, recipient: NodeId, shard_epoch: ShardEpoch, meta: &ShardMeta, sent_bytes: u64) {
        let whole_bytes = meta.total_bytes().max(sent_bytes);
        let transfer = SnapshotTransfer { base: meta.applied.position, sent_bytes, total_bytes: whole_bytes };
        // The shell is gone only when the node is shutting down.
        let _ = self.events.send(StateEvent::Sent { to: recipient, at: shard_epoch, transfer }).await;
    }
}

/// Limits the combined rate at which all snapshots are sent.
#[derive(Debug)]
pub(crate) struct SnapshotRateLimiter {
    bytes_per_second: AtomicU64,
    next: Mutex<Instant>,
}

impl SnapshotRateLimiter {
    /// Creates a limiter. The rate is at least one byte per second.
    pub(crate) fn new(bytes_per_second: u64) -> SnapshotRateLimiter {
        SnapshotRateLimiter {
            bytes_per_second: AtomicU64::new(bytes_per_second.max(1)),
            next: Mutex::new(Instant::now()),
        }
    }

    pub(crate) fn set_rate(&self, bytes_per_second: u64) {
        self.bytes_per_second.store(bytes_per_second.max(1), Ordering::Relaxed);
    }

    /// Limits a part to one second of sending, so that a slow transfer reports its progress in time.
    fn part_bytes(&self) -> usize {
        self.bytes_per_second.load(Ordering::Relaxed).min(SNAPSHOT_PART_BYTES as u64) as usize
    }

    /// Waits until `bytes` may be sent.
    async fn wait(&self, bytes: usize) {
        let start = {
            let mut next = self.next.lock();
            let start = (*next).max(Instant::now().checked_sub(SNAPSHOT_BURST).unwrap_or(*next));
            let rate = self.bytes_per_second.load(Ordering::Relaxed);
            *next = start + Duration::from_secs_f64(bytes as f64 / rate as f64);
            start
        };
        tokio::time::sleep_until(start.into()).await;
    }
}
