//! Receives snapshots. Each is written to its own copy, and the protocol decides whether to activate that
//! copy.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use shardloom_protocol::envelope::{self, EnvelopeError, MessageKind};
use shardloom_sharding::ids::{NodeId, ShardId};
use shardloom_sharding::protocol::messages::ShardEpoch;
use tokio::sync::mpsc;

use super::super::db::StateDb;
use super::super::flusher::StateEvent;
use super::super::keys::StateCopy;
use super::super::limits::INCOMING_SNAPSHOTS_MAX;
use super::super::meta::ShardMeta;
use super::super::unflushed::Unflushed;
use super::part::{PartVerdict, RowDigest, SnapshotEnd, SnapshotPart};
use super::writer::SnapshotWriter;

/// A snapshot is abandoned if no part arrives for this long. The sender's timeout for a part is at most half
/// of this.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The copy that a snapshot is written to. If it is dropped before it is complete, its rows are deleted.
#[derive(Debug)]
struct SideCopy {
    copy: StateCopy,
    unflushed: Option<Arc<Unflushed>>,
}

impl Drop for SideCopy {
    fn drop(&mut self) {
        if let Some(unflushed) = self.unflushed.take() {
            unflushed.delete([self.copy]);
        }
    }
}

#[derive(Debug)]
struct IncomingSnapshot {
    sender: NodeId,
    shard_epoch: ShardEpoch,
    transfer: u64,
    /// The number of the next expected part.
    next: u32,
    digest: RowDigest,
    last_part_at: Instant,
    writer: SnapshotWriter,
    side: SideCopy,
}

/// Receives snapshots, and tracks those in progress.
#[derive(Debug)]
pub(crate) struct SnapshotReceiver {
    pub(crate) db: Arc<StateDb>,
    pub(crate) unflushed: Arc<Unflushed>,
    pub(crate) events: mpsc::Sender<StateEvent>,
    incoming: Mutex<BTreeMap<ShardId, IncomingSnapshot>>,
}

impl SnapshotReceiver {
    pub(crate) fn new(
        db: Arc<StateDb>,
        unflushed: Arc<Unflushed>,
        events: mpsc::Sender<StateEvent>,
    ) -> SnapshotReceiver {
        SnapshotReceiver { db, unflushed, events, incoming: Mutex::default() }
    }

    fn incoming(&self) -> MutexGuard<'_, BTreeMap<ShardId, IncomingSnapshot>> {
        self.incoming.lock()
    }

    /// Stores a snapshot part, and returns the encoded verdict.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped before it completes, the snapshot is discarded.
    pub(crate) async fn handle_request(&self, sender: NodeId, body: &Bytes) -> Result<Bytes, EnvelopeError> {
        let part: SnapshotPart = envelope::decode(MessageKind::Snapshot, body)?;
        let verdict: PartVerdict = self.store_part(sender, part).await;
        envelope::encode(MessageKind::SnapshotReply, &verdict)
    }

    async fn store_part(&self, sender: NodeId, part: SnapshotPart) -> PartVerdict {
        // The snapshot is out of the table in the meantime, so no other part of it is stored concurrently.
        let mut snapshot = self.take_or_start(sender, &part)?;
        snapshot.digest.update(&part.rows);
        match part.end {
            Some(end) => self.finish(snapshot, part.rows, end).await,
            None => {
                snapshot.writer.write(part.rows, None).await?;
                snapshot.next += 1;
                snapshot.last_part_at = Instant::now();
                self.incoming().insert(part.at.shard, snapshot);
                Ok(())
            }
        }
    }

    /// Discards abandoned snapshots and their rows, until the node stops.
    pub(crate) async fn discard_abandoned(&self) {
        loop {
            tokio::time::sleep(IDLE_TIMEOUT).await;
            self.incoming().retain(|_, snapshot| snapshot.last_part_at.elapsed() < IDLE_TIMEOUT);
        }
    }

    fn take_or_start(&self, sender: NodeId, part: &SnapshotPart) -> Result<IncomingSnapshot, String> {
        let mut incoming = self.incoming();
        let previous_transfer = incoming.remove(&part.at.shard);
        if part.number > 0 {
            let next = |snapshot: &IncomingSnapshot| {
                (snapshot.sender, snapshot.shard_epoch, snapshot.transfer, snapshot.next)
                    == (sender, part.at, part.transfer, part.number)
            };
            return previous_transfer
                .filter(next)
                .ok_or_else(|| "snapshot part arrived out of order".to_owned());
        }
        incoming.retain(|_, snapshot| snapshot.last_part_at.elapsed() < IDLE_TIMEOUT);
        if incoming.len() >= INCOMING_SNAPSHOTS_MAX {
            return Err("too many incoming snapshots".to_owned());
        }
        if self.db.space().is_full() {
            return Err("the receiver's disk is full, so it cannot accept new replicas".to_owned());
        }
        let copy = self.db.allocate_copy(part.at.shard);
        Ok(IncomingSnapshot {
            sender,
            shard_epoch: part.at,
            transfer: part.transfer,
            next: 0,
            digest: RowDigest::default(),
            last_part_at: Instant::now(),
            writer: SnapshotWriter::start(self.db.store.clone(), copy)?,
            side: SideCopy { copy, unflushed: Some(self.unflushed.clone()) },
        })
    }

    async fn finish(
        &self,
        mut snapshot: IncomingSnapshot,
        rows: Vec<(Bytes, Bytes)>,
        end: SnapshotEnd,
    ) -> PartVerdict {
        let meta = ShardMeta::decode(&end.meta).filter(|_| snapshot.digest.matches(&end));
        let meta = meta.ok_or_else(|| "the received snapshot failed verification".to_owned())?;
        let (copy, base) = (snapshot.side.copy, meta.applied);
        snapshot.writer.write(rows, Some(end.meta)).await?;
        self.db.record_snapshot(copy, meta);
        // From here on, the protocol decides whether the copy is used or deleted.
        snapshot.side.unflushed = None;
        let event = StateEvent::Arrived {
            from: snapshot.sender,
            at: snapshot.shard_epoch,
            base,
            snapshot: copy.snapshot_id(),
        };
        self.events.send(event).await.map_err(|_| "the node is shutting down".to_owned())
    }
}
