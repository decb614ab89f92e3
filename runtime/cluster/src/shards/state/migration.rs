//! Migrates the shard state of releases up to format level 9 from `state.db`, a sled database.
//!
//! All rows are copied in one transaction, and `state.db` is removed after it. Until then it is unchanged, so
//! an interrupted migration starts again, and the earlier release can still open it.
//!
//! The keys are those of `keys`, except for the meta record:
//!
//! ```text
//! 'm'                   the meta record, or 'W' followed by the meta record without its sizes
//! 'w' | workload name   the workload's size (u64, little-endian), if the sizes did not fit in the meta record
//! ```

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Instant;

use bytes::Bytes;
use shardloom_store::db::legacy::{self, LegacyState};
use shardloom_store::state::{GroupId, StateStore, Transaction};
use shardloom_store::{Db, DbError, DiskSpace};

use super::error::StateError;
use super::keys;
use super::meta::ShardMeta;

/// Moves the rows of the database in `dir`, if there is one, into `store`. `checkpoints` is the count that
/// the database must have reached. Blocks on disk I/O.
///
/// The store already has rows if an earlier release has run again after a migration. The database's copies
/// are then the newer ones, but it may lack some.
pub(super) fn run(
    dir: &Path,
    checkpoints: u64,
    space: &DiskSpace,
    store: &StateStore,
) -> Result<(), StateError> {
    legacy::remove_migrated(dir)?;
    if !Db::exists(dir) {
        return Ok(());
    }
    let started = Instant::now();
    tracing::info!(dir = %dir.display(), "migrating state.db; this takes about a minute for each 2 GB of rows");
    // An interrupted migration may have left a whole copy.
    store.remove_leftover_files()?;
    let source = LegacyState::open(dir, checkpoints, space)?;
    let bytes = source.bytes();
    copy(&source, store.begin_import()).map_err(|error| match error {
        DbError::NoSpace { .. } => StateError::NoSpaceToMigrate { path: dir.to_owned(), bytes },
        error => error.into(),
    })?;
    source.remove()?;
    tracing::info!(bytes, millis = started.elapsed().as_millis() as u64, "migrated state.db");
    Ok(())
}

fn copy(source: &LegacyState, mut transaction: Transaction) -> Result<(), DbError> {
    for group in source.damaged_groups() {
        transaction.clear(group);
        transaction.set_damaged(group, true);
    }
    let mut current: Option<LegacyMeta> = None;
    source.for_each_row(|group, key, value| {
        if let Some(previous) = current.take_if(|meta| meta.group != group) {
            previous.write(&mut transaction)?;
        }
        let meta = current.get_or_insert_with(|| {
            transaction.clear(group);
            LegacyMeta { group, record: None, sizes: BTreeMap::new() }
        });
        match key {
            b"m" => meta.record = Some(value.to_vec()),
            [b'w', workload @ ..] => drop(meta.sizes.insert(workload.to_vec(), value.to_vec())),
            _ => transaction.write(group, key, Some(Bytes::copy_from_slice(value)))?,
        }
        Ok(())
    })?;
    current.map_or(Ok(()), |last| last.write(&mut transaction))?;
    transaction.commit()
}

/// The rows that make up a copy's meta record.
struct LegacyMeta {
    group: GroupId,
    record: Option<Vec<u8>>,
    sizes: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl LegacyMeta {
    fn write(self, transaction: &mut Transaction) -> Result<(), DbError> {
        let Some(record) = &self.record else { return Ok(()) };
        let Some(meta) = self.decode(record) else {
            transaction.set_damaged(self.group, true);
            return Ok(());
        };
        transaction.write(self.group, keys::META, Some(meta.encode()))
    }

    fn decode(&self, record: &[u8]) -> Option<ShardMeta> {
        let mut meta = ShardMeta::decode(record.strip_prefix(b"W").unwrap_or(record))?;
        for (workload, bytes) in &self.sizes {
            let workload = String::from_utf8(workload.clone()).ok()?;
            meta.bytes.insert(workload, u64::from_le_bytes(bytes[..].try_into().ok()?));
        }
        Some(meta)
    }
}

#[cfg(test)]
mod tests {
    use shardloom_store::SpaceWatermarks;
    use shardloom_store::state::{Scan, StoreOptions};

    use super::*;

    #[test]
    fn converts_both_forms_of_the_meta_record() {
        let dir = tempfile::tempdir().unwrap();
        let meta = ShardMeta { replies: 3, bytes: [("kv".to_owned(), 7)].into(), ..ShardMeta::default() };
        let without_sizes = ShardMeta { replies: 3, ..ShardMeta::default() }.encode();
        let db = Db::open(&dir.path().join("state.db"), "state").unwrap();
        let table = db.table("shards").unwrap();
        for (group, key, value) in [
            (1_u64, &b"m"[..], &meta.encode()[..]),
            (1, b"s\x02kva", b"one"),
            (2, b"m", &[b"W", &without_sizes[..]].concat()),
            (2, b"s\x02kva", b"one"),
            (2, b"wkv", &7_u64.to_le_bytes()),
            (3, b"m", b"unreadable"),
        ] {
            table.put(&[&group.to_be_bytes(), key].concat(), value).unwrap();
        }
        db.checkpoint().unwrap();
        drop((db, table));
        let space = DiskSpace::open(dir.path(), SpaceWatermarks { low_bytes: 0, high_bytes: 0 }).unwrap();
        let store = StateStore::open(&dir.path().join("state"), &space, StoreOptions::default()).unwrap();
        run(&dir.path().join("state.db"), 0, &space, &store).unwrap();
        let expected = [("s\x02kva".into(), "one".into()), (keys::META.into(), meta.encode())];
        assert_eq!([1, 2].map(|group| store.scan(group, Scan::ALL).unwrap()), [expected.clone(), expected]);
        assert_eq!(store.damaged_groups(), [3]);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1, "only the new directory remains");
    }
}
