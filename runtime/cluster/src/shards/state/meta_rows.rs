//! Stores a shard's [`ShardMeta`], however many workloads it lists.
//!
//! It is one row as long as it fits into a value, because builds before format level 10 read only that form.
//! Beyond that, each workload's size is a row of its own (a little-endian `u64`), and the meta record is
//! [`SPLIT`] followed by the encoding without sizes. Snapshots always carry the single encoding.

use std::collections::BTreeMap;

use bytes::Bytes;
use shardloom_store::{Batch, Table};

use super::error::StateError;
use super::keys::StateCopy;
use super::limits::VALUE_BYTES_MAX;
use super::meta::ShardMeta;

/// Starts a meta record whose sizes are separate rows.
const SPLIT: &[u8] = b"W";

/// Adds the changes that store `meta` to a batch. Size rows that have not changed are not rewritten.
pub(super) fn write(
    table: &Table,
    copy: StateCopy,
    meta: &ShardMeta,
    batch: &mut Batch,
) -> Result<(), StateError> {
    let mut stale: BTreeMap<Bytes, Bytes> = size_rows(table, copy)?.into_iter().collect();
    let meta_bytes = meta.encode();
    if meta_bytes.len() <= VALUE_BYTES_MAX {
        batch.put(copy.meta(), meta_bytes);
    } else {
        let head = ShardMeta { applied: meta.applied, replies: meta.replies, bytes: BTreeMap::new() };
        batch.put(copy.meta(), [SPLIT, &head.encode()].concat());
        for (workload, bytes) in &meta.bytes {
            let (key, value) = (copy.size(workload), bytes.to_le_bytes());
            if stale.remove(&key).is_none_or(|stored| stored != value[..]) {
                batch.put(key, value.to_vec());
            }
        }
    }
    stale.into_keys().for_each(|key| batch.remove(key));
    Ok(())
}

/// Reads the metadata of a copy, if it has any.
pub(super) fn read(table: &Table, copy: StateCopy) -> Result<Option<ShardMeta>, StateError> {
    let unreadable = || StateError::Unreadable { what: "metadata record", shard: copy.shard };
    let Some(record) = table.get(&copy.meta())? else { return Ok(None) };
    let Some(head) = record.strip_prefix(SPLIT) else {
        return ShardMeta::decode(&record).map(Some).ok_or_else(unreadable);
    };
    let mut meta = ShardMeta::decode(head).ok_or_else(unreadable)?;
    let prefix = copy.sizes().start.len();
    for (key, value) in size_rows(table, copy)? {
        let workload = std::str::from_utf8(&key[prefix..]).map_err(|_| unreadable())?;
        let bytes = value[..].try_into().map_err(|_| unreadable())?;
        meta.bytes.insert(workload.to_owned(), u64::from_le_bytes(bytes));
    }
    Ok(Some(meta))
}

fn size_rows(table: &Table, copy: StateCopy) -> Result<Vec<(Bytes, Bytes)>, StateError> {
    let range = copy.sizes();
    Ok(table.scan(&range.start..&range.end, usize::MAX)?)
}

#[cfg(test)]
mod tests {
    use shardloom_sharding::ids::ShardId;
    use shardloom_store::Db;

    use super::*;

    #[test]
    fn round_trips_across_the_value_limit() {
        let dir = tempfile::tempdir().unwrap();
        let table = Db::open(&dir.path().join("db"), "state").unwrap().table("shards").unwrap();
        let copy = StateCopy { shard: ShardId(1), generation: 0 };
        // With names of 128 bytes, 448 workloads fit into one value.
        for (round, workloads) in (1..).zip([0, 448, 449, 2_000, 600, 448, 1]) {
            let sizes = (0..workloads).map(|number: u64| (format!("{number:0128}"), 1 + number % 2 * round));
            let meta = ShardMeta { replies: round, bytes: sizes.collect(), ..ShardMeta::default() };
            let mut batch = Batch::default();
            write(&table, copy, &meta, &mut batch).unwrap();
            table.apply(batch).unwrap();
            let is_single_row = table.get(&copy.meta()).unwrap() == Some(meta.encode());
            assert_eq!(is_single_row, workloads <= 448);
            assert_eq!(size_rows(&table, copy).unwrap().is_empty(), is_single_row);
            assert!(read(&table, copy).unwrap() == Some(meta), "{workloads} workloads");
        }
    }
}
