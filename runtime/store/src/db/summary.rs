//! The summary record, which describes the rest of a database. The parent module documents its layout.

use std::path::Path;

use super::error::DbError;

/// Sorts before all tables.
pub(crate) const SUMMARY_KEY: &[u8] = b"\0shardloom";
/// The version of the database layout. Newer versions are rejected.
const FORMAT_VERSION: u32 = 1;
const MAGIC: &[u8; 8] = b"SLOOMTAB";

/// The number of rows in a set, and the sum of their checksums.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RowCounters {
    pub(crate) entries: u64,
    pub(crate) sum: u64,
}

impl RowCounters {
    /// Adds a row with the given checksum.
    pub(crate) fn add(&mut self, crc: u32) {
        *self = self.plus(RowCounters { entries: 1, sum: u64::from(crc) });
    }

    /// Removes a row with the given checksum.
    pub(crate) fn remove(&mut self, crc: u32) {
        *self = self.minus(RowCounters { entries: 1, sum: u64::from(crc) });
    }

    pub(crate) fn plus(self, other: RowCounters) -> RowCounters {
        RowCounters {
            entries: self.entries.wrapping_add(other.entries),
            sum: self.sum.wrapping_add(other.sum),
        }
    }

    fn minus(self, other: RowCounters) -> RowCounters {
        RowCounters {
            entries: self.entries.wrapping_sub(other.entries),
            sum: self.sum.wrapping_sub(other.sum),
        }
    }

    pub(crate) fn encode(self) -> [u8; 16] {
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&self.entries.to_le_bytes());
        bytes[8..].copy_from_slice(&self.sum.to_le_bytes());
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<RowCounters> {
        let ([entries, sum], []) = bytes.as_chunks::<8>() else { return None };
        Some(RowCounters { entries: u64::from_le_bytes(*entries), sum: u64::from_le_bytes(*sum) })
    }
}

/// A database's name, checkpoint count and row counters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DbSummary {
    pub(crate) name: String,
    pub(crate) checkpoints: u64,
    /// Covers all rows except the summary.
    pub(crate) total: RowCounters,
}

impl DbSummary {
    pub(crate) fn new(name: &str) -> DbSummary {
        DbSummary { name: name.to_owned(), checkpoints: 0, total: RowCounters::default() }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let name_bytes = u32::try_from(self.name.len()).expect("a database's name is short");
        let mut bytes = MAGIC.to_vec();
        bytes.extend_from_slice(&FORMAT_VERSION.to_le_bytes());
        bytes.extend_from_slice(&name_bytes.to_le_bytes());
        bytes.extend_from_slice(self.name.as_bytes());
        bytes.extend_from_slice(&self.checkpoints.to_le_bytes());
        bytes.extend_from_slice(&self.total.encode());
        bytes.extend_from_slice(&crc32fast::hash(&bytes).to_le_bytes());
        bytes
    }

    /// Returns whether `bytes` is a summary of any version with a valid checksum.
    pub(crate) fn is_intact(bytes: &[u8]) -> bool {
        let parts = bytes.split_last_chunk::<4>();
        parts.is_some_and(|(bytes, crc)| crc32fast::hash(bytes) == u32::from_le_bytes(*crc))
    }

    pub(crate) fn decode(dir: &Path, name: &str, bytes: &[u8]) -> Result<DbSummary, DbError> {
        let damage_error = || DbError::damaged(dir, "its summary failed verification");
        // The checksum covers the whole record in every version, so that a newer version can be distinguished
        // from damage.
        let (bytes, crc) = bytes.split_last_chunk::<4>().ok_or_else(damage_error)?;
        if crc32fast::hash(bytes) != u32::from_le_bytes(*crc) {
            return Err(damage_error());
        }
        let rest = bytes.strip_prefix(MAGIC).ok_or_else(damage_error)?;
        let (version, rest) = rest.split_first_chunk::<4>().ok_or_else(damage_error)?;
        let version = u32::from_le_bytes(*version);
        if version > FORMAT_VERSION {
            return Err(DbError::NewerVersion {
                dir: dir.to_path_buf(),
                found: version,
                known: FORMAT_VERSION,
            });
        }
        let (name_bytes, rest) = rest.split_first_chunk::<4>().ok_or_else(damage_error)?;
        let (name_bytes, numbers) =
            rest.split_at_checked(u32::from_le_bytes(*name_bytes) as usize).ok_or_else(damage_error)?;
        let stored_name = String::from_utf8(name_bytes.to_vec()).map_err(|_| damage_error())?;
        if stored_name != name {
            return Err(DbError::WrongDatabase {
                dir: dir.to_path_buf(),
                expected: name.to_owned(),
                found: stored_name,
            });
        }
        let (checkpoints, total) = numbers.split_first_chunk::<8>().ok_or_else(damage_error)?;
        let total = RowCounters::decode(total).ok_or_else(damage_error)?;
        Ok(DbSummary { name: stored_name, checkpoints: u64::from_le_bytes(*checkpoints), total })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_encoding_is_stable() {
        let total = RowCounters { entries: 2, sum: 3 };
        let summary = DbSummary { name: "raft".to_owned(), checkpoints: 1, total };
        let mut expected = b"SLOOMTAB\x01\0\0\0\x04\0\0\0raft".to_vec();
        expected.extend_from_slice(b"\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0");
        expected.extend_from_slice(&0x539683e2u32.to_le_bytes());
        assert_eq!(summary.encode(), expected);
        assert_eq!(DbSummary::decode(Path::new("x"), "raft", &expected).unwrap(), summary);
    }

    #[test]
    fn decode_distinguishes_version_name_and_damage() {
        let valid_bytes = DbSummary::new("raft").encode();
        assert!(matches!(
            DbSummary::decode(Path::new("x"), "gossip", &valid_bytes),
            Err(DbError::WrongDatabase { .. })
        ));
        let mut newer = valid_bytes[..valid_bytes.len() - 4].to_vec();
        newer[8] = 2;
        newer.extend_from_slice(&crc32fast::hash(&newer).to_le_bytes());
        let decode_result = DbSummary::decode(Path::new("x"), "raft", &newer);
        assert!(matches!(decode_result, Err(DbError::NewerVersion { found: 2, .. })));
        for bit in 0..valid_bytes.len() * 8 {
            let mut corrupt_bytes = valid_bytes.clone();
            corrupt_bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(matches!(
                DbSummary::decode(Path::new("x"), "raft", &corrupt_bytes),
                Err(DbError::Damaged { .. })
            ));
        }
    }
}
