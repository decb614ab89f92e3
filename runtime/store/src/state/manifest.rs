//! The manifest, which lists the tables and the runs of each group.
//!
//! ```text
//! file:  copy, copy
//! copy:  magic "SLOOMSTM", format version (4), postcard encoding of `StoredLayout`, crc32 of all these (4)
//! ```
//!
//! Numbers are little-endian. No table can be used without the manifest, so it is stored in two identical
//! files, which share no sector and no inode. Release 0.1.0 reads and writes only the first.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::GroupId;
use super::layout::{Group, Layout, Run, Size, Slice};
use super::table::{Disposal, GROUP_BYTES, TableDir, TableFile, TableInfo, full_key};
use crate::data_dir::sync_dir;
use crate::db::DbError;
use crate::descriptors::open_with_retry;
use crate::sectors;

/// The first intact file is the manifest.
pub(super) const FILES: [&str; 2] = ["manifest", "manifest.copy"];
pub(super) const LOST: &str = "neither `manifest` nor `manifest.copy` is intact: put one of them back";
const MAGIC: &[u8; 8] = b"SLOOMSTM";
/// Covers the manifest and the tables. Newer versions are rejected.
const FORMAT_VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
struct StoredLayout {
    tables: Vec<TableInfo>,
    groups: Vec<StoredGroup>,
}

#[derive(Serialize, Deserialize)]
struct StoredGroup {
    id: GroupId,
    is_damaged: bool,
    written_at: u64,
    runs: Vec<StoredRun>,
}

#[derive(Serialize, Deserialize)]
struct StoredRun {
    garbage: u64,
    written_at: u64,
    slices: Vec<StoredSlice>,
}

#[derive(Serialize, Deserialize)]
struct StoredSlice {
    table: u64,
    /// Without the group ID.
    start: Bytes,
    size: Size,
    is_incomplete: bool,
}

/// Returns the contents of the file.
pub(super) fn encode(layout: &Layout) -> Vec<u8> {
    let slice = |slice: &Slice| StoredSlice {
        table: slice.table.info.id,
        start: slice.start.slice(GROUP_BYTES..),
        size: slice.size,
        is_incomplete: slice.is_incomplete,
    };
    let run = |run: &Run| StoredRun {
        garbage: run.garbage,
        written_at: run.written_at,
        slices: run.slices.iter().map(slice).collect(),
    };
    let groups = layout.groups.iter().map(|(id, group)| StoredGroup {
        id: *id,
        is_damaged: group.is_damaged,
        written_at: group.written_at,
        runs: group.runs.iter().map(run).collect(),
    });
    let tables = layout.tables().into_values().map(|usage| usage.table.info).collect();
    let mut copy = [&MAGIC[..], &FORMAT_VERSION.to_le_bytes()].concat();
    let stored = StoredLayout { tables, groups: groups.collect() };
    postcard::to_extend(&stored, &mut copy).expect("a vector grows as needed");
    copy.extend(crc32fast::hash(&copy).to_le_bytes());
    copy.repeat(2)
}

/// Atomically and durably replaces the manifest. After [`DbError::NoSpace`], the old one is still in place.
pub(super) fn write(dir: &Path, contents: &[u8]) -> Result<(), DbError> {
    let temporary = |name| dir.join(format!("{name}.new"));
    let write_error = |error| DbError::io("write the manifest of", dir)(error);
    let result = FILES.into_iter().try_for_each(|name| {
        let mut file = open_with_retry(|| File::create(temporary(name)))?;
        file.write_all(contents)?;
        file.sync_all()
    });
    let [first, second] = FILES;
    let result = result.and_then(|()| fs::rename(temporary(first), dir.join(first)));
    result.map_err(|error| write_error(error).into_copy_error(dir))?;
    fs::rename(temporary(second), dir.join(second)).map_err(write_error)?;
    sync_dir(dir).map_err(DbError::io("sync", dir))
}

/// Returns the disk space that [`write()`] needs.
pub(super) fn disk_bytes(contents: &[u8]) -> u64 {
    (contents.len() * FILES.len()) as u64
}

/// Reads the manifest, if there is one. Rewrites it if its files differ.
pub(super) fn read(tables: &Arc<TableDir>) -> Result<Option<Layout>, DbError> {
    let dir = tables.path();
    let mut files = Vec::new();
    for name in FILES {
        files.extend(
            sectors::read_if_exists(&dir.join(name)).map_err(DbError::io("read the manifest of", dir))?,
        );
    }
    if files.is_empty() {
        return Ok(None);
    }
    let damaged = || DbError::damaged(dir, LOST);
    let copies = || files.iter().flat_map(|file| <[&[u8]; 2]>::from(file.split_at(file.len() / 2)));
    let (version, body) = copies().find_map(verify).ok_or_else(damaged)?;
    if version > FORMAT_VERSION {
        return Err(DbError::NewerVersion { dir: dir.to_owned(), found: version, known: FORMAT_VERSION });
    }
    let layout =
        postcard::from_bytes(body).ok().and_then(|stored| load(tables, stored)).ok_or_else(damaged)?;
    let contents = encode(&layout);
    if files.iter().filter(|file| **file == contents).count() < FILES.len() {
        match copies().all(|copy| verify(copy).is_some()) {
            // Release 0.1.0 wrote only one file, and a crash between the renames leaves one outdated.
            true => tracing::info!(dir = %dir.display(), "writing a second copy of the manifest"),
            false => tracing::warn!(dir = %dir.display(), "rewriting a damaged copy of the manifest"),
        }
        match write(dir, &contents) {
            // The next commit writes both files.
            Err(error) if error.is_no_space() => {}
            result => result?,
        }
    }
    Ok(Some(layout))
}

/// Returns the format version and the body of an intact copy.
fn verify(copy: &[u8]) -> Option<(u32, &[u8])> {
    let (bytes, crc) = copy.split_last_chunk()?;
    let (version, body) = bytes.strip_prefix(MAGIC)?.split_first_chunk()?;
    (crc32fast::hash(bytes) == u32::from_le_bytes(*crc)).then_some((u32::from_le_bytes(*version), body))
}

fn load(dir: &Arc<TableDir>, stored: StoredLayout) -> Option<Layout> {
    let table = |info: TableInfo| (info.id, Arc::new(TableFile::new(dir, info, Disposal::Keep)));
    let tables: BTreeMap<u64, Arc<TableFile>> = stored.tables.into_iter().map(table).collect();
    let mut layout = Layout::default();
    for StoredGroup { id, is_damaged, written_at, runs } in stored.groups {
        let slice = |StoredSlice { table, start, size, is_incomplete }| {
            let table = Arc::clone(tables.get(&table)?);
            Some(Slice { table, start: full_key(id, &start), size, is_incomplete })
        };
        let run = |StoredRun { garbage, written_at, slices }| {
            Some(Run { slices: slices.into_iter().map(slice).collect::<Option<_>>()?, garbage, written_at })
        };
        let runs = runs.into_iter().map(run).collect::<Option<_>>()?;
        layout.groups.insert(id, Arc::new(Group { runs, is_damaged, written_at, ..Group::default() }));
    }
    Some(layout)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_is_stable() {
        let dir = Arc::new(TableDir::new(Path::new("unused"), 0, &[]));
        let info =
            TableInfo { id: 1, file_bytes: 2, entry_bytes: 3, checksum: 4, tail_crc: 5, created_at: 6 };
        let table = Arc::new(TableFile::new(&dir, info, Disposal::Keep));
        let size = Size { entries: 11, bytes: 12, weight: 13 };
        let slice = Slice { table, start: full_key(7, b"k"), size, is_incomplete: true };
        let runs = vec![Run { slices: vec![slice], garbage: 9, written_at: 10 }];
        let group = Group { runs, is_damaged: true, written_at: 8, ..Group::default() };
        let contents = encode(&Layout { groups: BTreeMap::from([(7, Arc::new(group))]) });
        let body = [1, 1, 2, 3, 4, 5, 6, 1, 7, 1, 8, 1, 9, 10, 1, 1, 1, b'k', 11, 12, 13, 1];
        assert_eq!(verify(&contents[..contents.len() / 2]), Some((1, &body[..])));
        assert_eq!(encode(&load(&dir, postcard::from_bytes(&body).unwrap()).unwrap()), contents);
    }
}
