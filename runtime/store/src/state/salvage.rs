//! Opens a store without changing it. A scratch directory gets a copy of the manifest and links to the
//! tables, which are immutable, so that all repairs happen there.

use std::collections::BTreeMap;
use std::os::unix::fs::symlink;
use std::path::{self, Path};
use std::{fs, io};

use serde::Serialize;

use super::reconstruct::{self, RunFormat};
use super::scrub::is_intact;
use super::table::{self, TableDir};
use super::{GroupId, StateStore, StoreOptions, manifest};
use crate::{DbError, DiskSpace, sectors};

/// A store whose tables have all been verified, so that [`StateStore::damaged_groups`] is complete.
#[derive(Debug)]
pub struct SalvagedStore {
    pub store: StateStore,
    pub tables: Vec<TableReport>,
    /// If not, the runs were derived from the tables, and a missing table may have gone unnoticed.
    pub has_manifest: bool,
}

#[derive(Debug)]
pub struct TableReport {
    pub id: u64,
    pub bytes: u64,
    /// The groups that use the table.
    pub groups: Vec<GroupId>,
    pub condition: TableCondition,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum TableCondition {
    Intact,
    /// The checksum was lost with the manifest.
    Unverified,
    Damaged,
    Missing,
    Unused,
}

impl SalvagedStore {
    /// Opens the store in `source`, and creates `scratch`. Reads every table.
    pub fn open(
        source: &Path,
        scratch: &Path,
        space: &DiskSpace,
        options: StoreOptions,
        format: RunFormat,
    ) -> Result<SalvagedStore, DbError> {
        let ids = if source.exists() { table::list(source)? } else { Vec::new() };
        let mut tables = mirror(source, scratch, &ids).map_err(DbError::io("read", source))?;
        let (store, has_manifest) = match StateStore::open(scratch, space, options) {
            Err(error) if error.is_damaged() => {
                reconstruct::write_manifest(scratch, options, format)?;
                (StateStore::open(scratch, space, options)?, false)
            }
            result => (result?, true),
        };
        let layout = store.inner.layout();
        for (id, usage) in layout.tables() {
            let table = usage.table;
            let is_intact = is_intact(&table).map_err(DbError::io("verify", source))?;
            let condition = match is_intact {
                true if has_manifest => TableCondition::Intact,
                true => TableCondition::Unverified,
                false if table.path().exists() => TableCondition::Damaged,
                false => TableCondition::Missing,
            };
            if !is_intact {
                let _lock = store.inner.compaction_lock.lock();
                store.inner.repair(&table)?;
            }
            tables
                .insert(id, TableReport { id, bytes: table.info.file_bytes, groups: Vec::new(), condition });
        }
        for (id, group) in &layout.groups {
            for slice in group.slices() {
                tables.entry(slice.table.info.id).and_modify(|table| table.groups.push(*id));
            }
        }
        Ok(SalvagedStore { store, tables: tables.into_values().collect(), has_manifest })
    }
}

/// Fills the scratch directory, and lists each table as unused.
fn mirror(source: &Path, scratch: &Path, ids: &[u64]) -> io::Result<BTreeMap<u64, TableReport>> {
    fs::create_dir(scratch)?;
    for name in manifest::FILES {
        sectors::copy_readable(&source.join(name), &scratch.join(name))?;
    }
    let source = path::absolute(source)?;
    let mut tables = BTreeMap::new();
    for &id in ids {
        let name = TableDir::file_name(id);
        symlink(source.join(&name), scratch.join(&name))?;
        let bytes = source.join(name).metadata()?.len();
        tables.insert(id, TableReport { id, bytes, groups: Vec::new(), condition: TableCondition::Unused });
    }
    Ok(tables)
}
