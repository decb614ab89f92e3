//! The wire format of snapshot parts, and the checksum of a whole snapshot.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use shardloom_sharding::protocol::messages::ShardEpoch;

/// A part of a snapshot. The next part is sent once this one has been stored.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotPart {
    /// The shard, and the epoch in which it is sent.
    pub(crate) at: ShardEpoch,
    /// A random id that distinguishes this snapshot from the sender's others.
    pub(crate) transfer: u64,
    /// The sequence number of the part, starting at 0.
    pub(crate) number: u32,
    /// Rows in key order. The keys omit the shard and generation prefix.
    pub(crate) rows: Vec<(Bytes, Bytes)>,
    /// Present only in the last part.
    pub(crate) end: Option<SnapshotEnd>,
}

/// The trailer that is used to verify a complete snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotEnd {
    /// The encoded `ShardMeta`, which includes the last applied log position.
    pub(crate) meta: Bytes,
    /// The number of rows, excluding the meta record.
    pub(crate) rows: u64,
    /// The CRC-32 of the rows, including their lengths.
    pub(crate) digest: u32,
}

/// The receiver's response to a part. The error says why the part was rejected.
pub(crate) type PartVerdict = Result<(), String>;

/// A running checksum and count of rows.
#[derive(Clone, Debug, Default)]
pub(crate) struct RowDigest {
    hasher: crc32fast::Hasher,
    rows: u64,
}

impl RowDigest {
    pub(crate) fn update(&mut self, rows: &[(Bytes, Bytes)]) {
        for (key, value) in rows {
            self.hasher.update(&(key.len() as u64).to_le_bytes());
            self.hasher.update(key);
            self.hasher.update(&(value.len() as u64).to_le_bytes());
            self.hasher.update(value);
            self.rows += 1;
        }
    }

    /// Returns the trailer for the rows so far and this meta record.
    pub(crate) fn finish(&self, meta: Bytes) -> SnapshotEnd {
        SnapshotEnd { meta, rows: self.rows, digest: self.hasher.clone().finalize() }
    }

    /// Returns whether the rows so far match the trailer.
    pub(crate) fn matches(&self, end: &SnapshotEnd) -> bool {
        self.rows == end.rows && self.hasher.clone().finalize() == end.digest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_detects_altered_rows() {
        let row = |key: &'static str, value: &'static str| (Bytes::from(key), Bytes::from(value));
        let digest = |rows: &[(Bytes, Bytes)]| {
            let mut digest = RowDigest::default();
            digest.update(rows);
            digest
        };
        let rows = [row("a", "1"), row("b", "2")];
        let end = digest(&rows).finish(Bytes::new());
        assert!(digest(&rows).matches(&end));
        for other in [
            &rows[..1],
            &[row("a", "1"), row("b", "3")],
            &[row("b", "2"), row("a", "1")],
            &[row("a1", ""), row("b", "2")],
        ] {
            assert!(!digest(other).matches(&end));
        }
    }
}
