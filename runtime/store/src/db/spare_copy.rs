//! A second copy of a database's rows, as of its last checkpoint. A single node has no other source for its
//! identity and its control state.
//!
//! ```text
//! postcard encoding of `SpareCopy`, crc32 of that (4 bytes, little-endian)
//! ```

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::replacement::{self, OldDbAction};
use super::{DbError, run_sled};
use crate::data_dir::{sync_dir, write_durably};
use crate::sectors;

/// The file is inside the database's directory, so that the two are moved and deleted together.
const FILE: &str = "copy";

#[derive(Serialize, Deserialize)]
pub(super) struct SpareCopy {
    pub(super) checkpoints: u64,
    /// sled's keys and values, including the summary.
    rows: Vec<(Bytes, Bytes)>,
}

impl SpareCopy {
    pub(super) fn of(dir: &Path, sled: &sled::Db, checkpoints: u64) -> Result<SpareCopy, DbError> {
        let to_bytes =
            |(key, value): (sled::IVec, sled::IVec)| (Bytes::from_owner(key), Bytes::from_owner(value));
        let rows = run_sled(dir, "read", || sled.iter().map(|row| row.map(to_bytes)).collect())?;
        Ok(SpareCopy { checkpoints, rows })
    }

    /// Returns `None` unless the file is intact.
    pub(super) fn read(dir: &Path) -> Option<SpareCopy> {
        let bytes = sectors::read_if_exists(&dir.join(FILE)).ok()??;
        let (body, crc) = bytes.split_last_chunk()?;
        (crc32fast::hash(body) == u32::from_le_bytes(*crc)).then(|| postcard::from_bytes(body).ok())?
    }

    /// Durably replaces the file. If that fails, as on a full disk, removes it: an outdated copy would undo
    /// a checkpoint.
    pub(super) fn write(&self, dir: &Path) -> Result<(), DbError> {
        let mut bytes = postcard::to_vec(self).expect("a vector grows as needed");
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        let Err(error) = write_durably(&dir.join(FILE), &bytes, 0o600) else { return Ok(()) };
        tracing::warn!(?error, "a database has no second copy until its next checkpoint");
        match fs::remove_file(dir.join(FILE)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => result.and_then(|()| sync_dir(dir)).map_err(DbError::io("remove the old copy of", dir)),
        }
    }

    /// Atomically replaces the database with these rows.
    pub(super) fn restore(&self, dir: &Path) -> Result<(), DbError> {
        let staging_dir = replacement::prepare_staging_dir(dir)?;
        let fill = |new: &sled::Db| {
            self.rows.iter().try_for_each(|(key, value)| replacement::insert(dir, new, key, value))
        };
        replacement::replace(dir, &staging_dir, OldDbAction::Remove, fill).map(drop)
    }
}
