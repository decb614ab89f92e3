//! Assigns the rows of a shard-scoped workload to objects.

use std::collections::BTreeSet;

use anyhow::{Context, bail};
use bytes::Bytes;
use shardloom_objects::key_layout::split_bucket_and_key;
use shardloom_objects::object::KEY_BYTES_MAX;
use shardloom_objects::scope_migration::ScopeMigration;
use shardloom_protocol::shard_file::StateRow;
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::key::shard_of_str;

use super::ToObjects;
use crate::commands::data::restore::spool::Spool;
use crate::commands::data::restore::steps::VerifiedBackup;

/// Maps a workload's rows to their objects.
pub(super) struct RowMapper<'a> {
    pub(super) args: &'a ToObjects,
    /// The workload's shards, if it uses the built-in shard function. A row can then belong
    /// only to a key on its own shard.
    pub(super) shards: Option<Vec<ShardId>>,
}

impl RowMapper<'_> {
    /// Converts the workload's rows into an unnamed file. Once the cluster has deleted the original rows, the
    /// command must be able to finish even if the backup is deleted too.
    pub(super) fn convert(&self, backup: &VerifiedBackup) -> anyhow::Result<Spool> {
        let name = &self.args.name;
        let advice = "it needs free space for a second copy of the workload's state";
        let mut spool = Spool::create_in(&self.args.directory, backup.shard_count(), advice)?;
        for shard in 0..backup.shard_count() {
            let mut store = |rows: Vec<(Bytes, Bytes)>| {
                rows.into_iter()
                    .try_for_each(|(key, value)| spool.push(shard, &StateRow::new(name, &key, value)))
            };
            let mut migration = ScopeMigration::default();
            backup.rows(shard, &mut |row| match row.split_key()? {
                (workload, key) if workload == name => {
                    store(migration.convert_row(key, row.value.clone(), |key| self.object_key(shard, key))?)
                }
                _ => Ok(()),
            })?;
            store(migration.finish()?)?;
        }
        spool.flush()?;
        Ok(spool)
    }

    /// Returns the key of the object that a row on `shard` belongs to. Exactly one key must match.
    pub(super) fn object_key(&self, shard: u32, row: &[u8]) -> anyhow::Result<String> {
        let (bucket, name) = split_bucket_and_key(row).context("the row is not a state value")?;
        let by_bucket =
            bucket.iter().flat_map(|bucket| self.args.bucket.iter().flat_map(|rule| rule.keys(bucket)));
        let mut keys: BTreeSet<&str> = by_bucket.collect();
        if keys.is_empty() {
            keys.extend(self.args.row.iter().flat_map(|pattern| pattern.keys(name)));
        }
        let is_on_shard = |key: &str| {
            self.shards
                .as_ref()
                .is_none_or(|shards| shards[shard_of_str(key, shards.len() as u32).0 as usize].0 == shard)
        };
        keys.retain(|key| is_on_shard(key));
        let has_match = !keys.is_empty();
        keys.retain(|key| key.len() <= KEY_BYTES_MAX);
        let describe_row = || {
            let bucket = bucket.map(|bucket| format!(" in bucket {:?}", String::from_utf8_lossy(bucket)));
            format!("row {:?}{}", String::from_utf8_lossy(name), bucket.unwrap_or_default())
        };
        match Vec::from_iter(keys)[..] {
            [key] => Ok(key.to_owned()),
            [] if has_match => bail!(
                "the key of {} exceeds the limit of {KEY_BYTES_MAX} bytes for objects; move its data to a shorter \
                 key, or correct the pattern",
                describe_row()
            ),
            [] => bail!(
                "no pattern maps {} to a key on its shard; add a --row or --bucket pattern for it",
                describe_row()
            ),
            ref keys => {
                bail!("{} matches several keys ({keys:?}); use patterns that match only one", describe_row())
            }
        }
    }
}
