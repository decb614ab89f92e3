//! Repairs a copy that has lost rows, without the help of another node.

use std::collections::BTreeMap;

use bytes::Bytes;
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::requests::RequestHistory;

use super::db::{CurrentCopy, StateDb};
use super::db_writer::DbWriter;
use super::error::StateError;
use super::fold::Fold;
use super::keys::{self, StateCopy};
use super::limits::{FLUSH_SHARD_BYTES_MAX, SNAPSHOT_PART_BYTES};
use super::meta::ShardMeta;
use super::scan::next_key;
use crate::shards::log_entries::ShardLogReader;

/// Rebuilds a damaged copy from its log, if the log is short and has every entry. Returns whether the copy is
/// intact or no longer in use. Blocks on disk I/O.
pub(super) fn rebuild(db: &StateDb, log: &ShardLogReader, copy: StateCopy) -> Result<bool, StateError> {
    let (mut writer, current) = (DbWriter::begin(db), db.current(copy.shard));
    if current.copy != copy || !db.store.damaged_groups().contains(&copy.group()) {
        return Ok(true);
    }
    let mut fold = Fold::new(copy.shard, ShardMeta::default(), RequestHistory::default());
    match fold.read(log, current.meta.applied.position, FLUSH_SHARD_BYTES_MAX) {
        Err(StateError::Gap { .. }) => return Ok(false),
        result => drop(result?),
    }
    // Once the protocol knows of the damage, only the protocol may declare the copy intact.
    if fold.meta.applied != current.meta.applied || db.is_damaged(copy.shard) {
        return Ok(false);
    }
    writer.transaction.clear(copy.group());
    writer.write(&CurrentCopy { copy, meta: ShardMeta::default() }, fold, Vec::new())?;
    writer.commit()?;
    tracing::warn!(shard = %copy.shard, "rebuilt damaged shard state from the log");
    Ok(true)
}

/// Durably continues with the intact part of a damaged copy, after an operator has accepted the loss. Blocks
/// on disk I/O.
pub(super) fn accept_loss(db: &StateDb, log: &ShardLogReader, shard: ShardId) -> Result<(), StateError> {
    let (mut writer, CurrentCopy { copy, mut meta }) = (DbWriter::begin(db), db.current(shard));
    // The retained end of the log has the newest values of some of the lost rows.
    let mut retained = ShardMeta::default();
    retained.applied.position = log.purged(shard).min(meta.applied.position);
    let mut fold = Fold::new(shard, retained, RequestHistory::default());
    fold.read(log, meta.applied.position, usize::MAX)?;
    writer.transaction.set_damaged(copy.group(), false);
    writer.write_values(copy, fold.values)?;
    writer.write_meta(copy, meta.clone())?;
    writer.commit()?;

    // The recorded sizes and reply count still include the lost rows.
    let mut writer = DbWriter::begin(db);
    meta.replies = db.replies(copy)?.iter().map(|reply| reply.ordinal + 1).max().unwrap_or(0);
    meta.bytes = count_sizes(db, copy)?;
    let bytes = meta.total_bytes();
    writer.write_meta(copy, meta)?;
    writer.commit()?;
    db.clear_damage(copy);
    tracing::warn!(%shard, bytes, "continuing with the intact part of a damaged shard state");
    Ok(())
}

/// Computes the bytes of keys and values per workload.
fn count_sizes(db: &StateDb, copy: StateCopy) -> Result<BTreeMap<String, u64>, StateError> {
    let (mut sizes, mut start) = (BTreeMap::new(), Bytes::new());
    loop {
        let rows = db.rows(copy, &start, SNAPSHOT_PART_BYTES)?;
        let Some((last, _)) = rows.last() else { return Ok(sizes) };
        start = next_key(last);
        for (key, value) in &rows {
            if let Some((workload, key)) = keys::parse_value_key(key) {
                *sizes.entry(workload.to_owned()).or_default() += (key.len() + value.len()) as u64;
            }
        }
    }
}
