//! Finds one object in a backup, and streams its rows.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::ensure;
use bytes::Bytes;
use shardloom_backup::files::RowSink;
use shardloom_backup::manifest::ShardEntry;
use shardloom_backup::sent_messages;
use shardloom_objects::extract::{enqueue_in_flight, is_shared_row};
use shardloom_objects::extract_reader::{self, ObjectExtract};
use shardloom_objects::rows::RowKind;
use shardloom_protocol::shard_file::StateRow;

use super::reshard;
use super::selector::ObjectSelector;
use super::steps::VerifiedBackup;
use crate::client::Client;

/// The values, timers, messages and idempotency records of one object in a backup.
pub(super) struct SavedObject<'a> {
    pub(super) workload: &'a str,
    pub(super) key: &'a str,
    pub(super) row_count: usize,
    /// The total size of the rows' keys and values.
    pub(super) bytes: usize,
    backup: &'a VerifiedBackup,
    extracts: Vec<(&'a ShardEntry, ObjectExtract<'a>)>,
    /// The messages that were in flight to the object.
    in_flight: BTreeMap<Bytes, Bytes>,
    /// The workloads whose keys are on other shards in the cluster than in the backup.
    moved: BTreeSet<String>,
}

impl<'a> SavedObject<'a> {
    /// Finds and measures an object. Fails if the backup has no values, timers or messages for it.
    pub(super) fn find(
        client: &Client,
        backup: &'a VerifiedBackup,
        workload: &'a str,
        key: &'a str,
    ) -> anyhow::Result<SavedObject<'a>> {
        let in_flight = sent_messages::in_flight_to(&*backup.files, &backup.manifest.shards, workload, key)?;
        let mut object = SavedObject {
            workload,
            key,
            row_count: 0,
            bytes: 0,
            backup,
            extracts: Vec::new(),
            in_flight: in_flight.into_iter().collect(),
            moved: reshard::moved_since(client, backup)?,
        };
        let shards = backup.manifest.shards.iter().zip(&backup.contents);
        for (entry, _) in shards.filter(|(_, contents)| contents.names.contains(workload)) {
            let Some(extract) = ObjectExtract::find(key, &|sink| read_shard(backup, workload, entry, sink))?
            else {
                continue;
            };
            // Resharding copies some idempotency records to shards that do not have the object.
            let has_data = extract.has_data();
            object.extracts.push((entry, extract));
            if has_data {
                break;
            }
        }
        let (mut row_count, mut bytes, mut exists) = (0, 0, false);
        object.read(&mut |row| {
            row_count += 1;
            bytes += row.key.len() + row.value.len();
            exists |= RowKind::from_row(&row.key) != Some(RowKind::Reply);
            Ok(())
        })?;
        ensure!(exists, "the backup has no object {key:?} of {workload}; nothing was changed");
        Ok(SavedObject { row_count, bytes, ..object })
    }

    /// Passes the object's rows to `sink`. If this fails, the rows already passed must be discarded.
    pub(super) fn read(&self, sink: &mut RowSink<'_>) -> anyhow::Result<()> {
        let mut in_flight = self.in_flight.clone();
        for (entry, extract) in &self.extracts {
            extract.read(
                &|sink| read_shard(self.backup, self.workload, entry, sink),
                &mut |key, value| {
                    if RowKind::from_row(&key) != Some(RowKind::MessageMark) {
                        return sink(StateRow { key, value });
                    }
                    in_flight.insert(key, value);
                    Ok(())
                },
            )?;
        }
        let mut in_flight = Vec::from_iter(in_flight);
        let is_renamed = |sender: &str| self.moved.contains(sender) || self.moved.contains(self.workload);
        enqueue_in_flight(self.key, &mut in_flight, is_renamed);
        in_flight.into_iter().try_for_each(|(key, value)| sink(StateRow { key, value }))
    }
}

/// Passes a workload's rows on one shard to `sink`.
fn read_shard(
    backup: &VerifiedBackup,
    workload: &str,
    entry: &ShardEntry,
    sink: &mut extract_reader::RowSink<'_, anyhow::Error>,
) -> anyhow::Result<()> {
    backup.files.rows(entry, &mut |row| match row.split_key()? {
        (name, key) if name == workload => sink(key, row.value.clone()),
        _ => Ok(()),
    })
}

/// Passes the object's values and timers to `sink`. Returns the backup that has them.
pub(super) fn read_state(
    object: ObjectSelector<'_>,
    location: &Path,
    own_cluster: Option<&str>,
    sink: &mut RowSink<'_>,
) -> anyhow::Result<VerifiedBackup> {
    let ObjectSelector { workload, key, .. } = object;
    let backup = VerifiedBackup::open_part(location, own_cluster, Some(object))?;
    let mut exists = false;
    for (entry, _) in backup
        .manifest
        .shards
        .iter()
        .zip(&backup.contents)
        .filter(|(_, contents)| contents.names.contains(workload))
    {
        let rows: &extract_reader::ShardRows<'_, anyhow::Error> =
            &|sink| read_shard(&backup, workload, entry, sink);
        if let Some(extract) = ObjectExtract::find(key, rows)?.filter(ObjectExtract::has_data) {
            extract.read(rows, &mut |key, value| {
                if is_shared_row(&key) { Ok(()) } else { sink(StateRow { key, value }) }
            })?;
            exists = true;
            break;
        }
    }
    ensure!(exists, "the backup {} has no object {key:?} of {workload}", backup.location.display());
    Ok(backup)
}
