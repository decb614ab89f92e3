//! A shard's outgoing messages, which are stored apart from its segments.
//!
//! A backup omits the messages that their receivers have accepted, and knows these only after reading all
//! shards. The messages wait in a temporary file until then, so omitted ones never reach the bucket.

use std::mem;
use std::ops::Range;

use serde::{Deserialize, Serialize};
use shardloom_objects::in_flight::{DeliveryMarks, OutgoingMessage};
use shardloom_protocol::shard_file::StateRow;

use super::blob::Blob;
use super::scratch::ScratchFile;
use super::segments::BlobWriter;
use crate::sent_messages::outgoing;

/// The size of the messages in one blob, which is held in memory.
const BATCH_BYTES: usize = 4 << 20;

/// The row of a message. A blob is a postcard-encoded list of these.
#[derive(Serialize, Deserialize)]
pub(super) struct MessageRow {
    /// The number of rows of the shard's segments that precede this row.
    pub(super) offset: u64,
    pub(super) row: StateRow,
}

pub(super) fn decode(bytes: &[u8]) -> anyhow::Result<Vec<MessageRow>> {
    Ok(postcard::from_bytes(bytes)?)
}

/// The outgoing messages of one shard, before they are filtered.
#[derive(Default)]
pub(super) struct PendingMessages {
    /// The first message of each channel.
    pub(super) oldest: Vec<OutgoingMessage>,
    batches: Vec<Range<u64>>,
    batch: Vec<MessageRow>,
    batch_bytes: usize,
}

/// The messages of one shard that were in flight.
#[derive(Default)]
pub(super) struct StoredMessages {
    pub(super) blobs: Vec<Blob>,
    pub(super) rows: u64,
    pub(super) bytes: u64,
}

impl PendingMessages {
    pub(super) fn push(
        &mut self,
        scratch: &ScratchFile,
        message: OutgoingMessage,
        row: MessageRow,
    ) -> anyhow::Result<()> {
        if self.oldest.last().is_none_or(|last| !last.shares_channel(&message)) {
            self.oldest.push(message);
        }
        self.batch_bytes += row.row.key.len() + row.row.value.len();
        self.batch.push(row);
        if self.batch_bytes >= BATCH_BYTES { self.flush(scratch) } else { Ok(()) }
    }

    /// Moves the buffered messages to `scratch`.
    pub(super) fn flush(&mut self, scratch: &ScratchFile) -> anyhow::Result<()> {
        if !self.batch.is_empty() {
            self.batch_bytes = 0;
            self.batches.push(scratch.append(&postcard::to_vec(&mem::take(&mut self.batch))?)?);
        }
        Ok(())
    }

    /// Stores the flushed messages that are not delivered according to `marks`.
    pub(super) fn store_in_flight(
        &self,
        shard: u32,
        scratch: &ScratchFile,
        marks: &DeliveryMarks,
        blobs: &BlobWriter<'_>,
    ) -> anyhow::Result<StoredMessages> {
        let mut stored = StoredMessages::default();
        for range in &self.batches {
            let mut in_flight = Vec::new();
            for message_row in decode(&scratch.read(range)?)? {
                if !outgoing(shard, &message_row.row)?.is_some_and(|message| marks.is_delivered(&message)) {
                    stored.rows += 1;
                    stored.bytes += (message_row.row.key.len() + message_row.row.value.len()) as u64;
                    in_flight.push(message_row);
                }
            }
            if !in_flight.is_empty() {
                stored.blobs.push(blobs.store(&postcard::to_vec(&in_flight)?)?);
            }
        }
        Ok(stored)
    }
}
