//! Rejects writes that the disk cannot take. The core relies on everything that it has written, so it never
//! sees entries that the log would reject.
//!
//! Writes that free space are accepted on owners and replicas for as long as the log has a reserve. Otherwise
//! a full disk could never be emptied.

use std::collections::BTreeSet;

use bytes::Bytes;
use shardloom_protocol::batch::LoggedBatch;
use shardloom_sharding::protocol::messages::{DiskState, Entry, EntryBody, PeerMessage, ShardEpoch};
use shardloom_sharding::protocol::node::NodeEvent;
use shardloom_store::LogSpace;

use super::Shell;
use crate::shards::state::Submission;

/// Returns whether every entry frees space or is a barrier. True for an empty slice.
fn all_free_space(entries: &[Entry]) -> bool {
    entries.iter().all(|entry| match &entry.body {
        EntryBody::Barrier => true,
        EntryBody::Batch(batch) => frees_space(batch),
    })
}

fn frees_space(batch: &[u8]) -> bool {
    LoggedBatch::decode(Bytes::copy_from_slice(batch)).is_ok_and(|logged| logged.frees_space())
}

pub(super) fn payload_bytes(entries: &[Entry]) -> u64 {
    let bytes = |entry: &Entry| match &entry.body {
        EntryBody::Barrier => 0,
        EntryBody::Batch(batch) => batch.len() as u64,
    };
    entries.iter().map(bytes).sum()
}

impl Shell {
    /// Reports the disk space status to the core if it has changed.
    pub(super) fn report_space(&mut self) {
        let space = if self.parts.space.is_full() { DiskState::Full } else { DiskState::Available };
        if std::mem::replace(&mut self.space, space) != space {
            self.node_step(NodeEvent::Space(space));
            self.parts.serving.notify_changed();
        }
    }

    /// Returns whether entries may be written although there is no space for the log's next segment.
    fn fits_reserve(&self, entries: &[Entry]) -> bool {
        entries.is_empty()
            || (all_free_space(entries) && self.parts.wal.leaves_wal_reserve(payload_bytes(entries)))
    }

    /// Strips the entries that the log would reject from a message. They go unacknowledged and are resent
    /// later. Returns `None` if nothing remains.
    pub(super) fn filter_for_space(&self, message: PeerMessage) -> Option<PeerMessage> {
        let has_entries = matches!(message, PeerMessage::Append(_) | PeerMessage::Fetched(_));
        if !has_entries || !self.parts.wal.is_disk_full() {
            return Some(message);
        }
        match message {
            PeerMessage::Append(mut appends) => {
                appends.retain(|append| self.fits_reserve(&append.entries));
                (!appends.is_empty()).then_some(PeerMessage::Append(appends))
            }
            PeerMessage::Fetched(mut parts) => {
                parts.retain(|part| self.fits_reserve(&part.entries));
                (!parts.is_empty()).then_some(PeerMessage::Fetched(parts))
            }
            message => Some(message),
        }
    }

    /// Returns whether the batches can be written. If there is no space for the log's next segment, only
    /// batches that free space can.
    pub(super) fn has_space_for(&self, submissions: &[Submission]) -> bool {
        let bytes = submissions.iter().map(|submission| submission.batch.len() as u64).sum();
        !self.parts.wal.is_disk_full()
            || (submissions.iter().all(|submission| frees_space(&submission.batch))
                && self.parts.wal.leaves_wal_reserve(bytes))
    }

    /// Discards batches that were sequenced before the log was known to be full. Their shards are abandoned
    /// for these epochs, so that dependent writes are discarded too and the calls are rerouted.
    pub(super) fn discard_batches(&mut self, submissions: Vec<Submission>) {
        self.parts.space.set_log_space(LogSpace::Exhausted);
        let shards: BTreeSet<ShardEpoch> = submissions.iter().map(|submission| submission.at).collect();
        tracing::warn!(
            shards = shards.len(),
            "write-ahead log is out of space; discarding pending writes and rerouting their calls"
        );
        self.report_space();
        self.node_step(NodeEvent::Abandon { shards: shards.into_iter().collect() });
    }
}
