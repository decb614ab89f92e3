//! Snapshots of the control state, in `raft.db`.
//!
//! ```text
//!  0           4         5          9
//! +-----------+---------+----------+---------------------------------------------+
//! | "SLcs"    | version | crc32 LE | postcard(last entry, membership, state) ... |
//! +-----------+---------+----------+---------------------------------------------+
//! ```
//!
//! The checksum covers the bytes after it. The same bytes are sent to members that are too far behind for the
//! log. The version is the cluster's format level plus two. From level 2 on, each level's additions to the
//! state are appended in order. From level 9 on, they are stored in named sections.

use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use shardloom_protocol::envelope::{DecodeError, EncodeError};
use shardloom_store::{DataDir, Db, DbError, DiskSpace, Table};

use super::additions;
use super::applied::AppliedState;
use super::config::{LogId, StoredMembership};
use crate::ClusterError;
use crate::formats::{NewerBuildError, encoded_bytes, highest};
use shardloom_control::ControlState;
use shardloom_control::level::{FormatLevel, LEVEL_MIN};

/// The database's directory within the data directory.
const NAME: &str = "raft.db";
const MAGIC: [u8; 4] = *b"SLcs";
/// The version at format level 1.
const VERSION: u8 = 3;
const HEADER_BYTES: usize = 9;
const KEY: &[u8] = b"control";
/// Space reserved in the database before a snapshot is written, regardless of its size.
const SAVE_RESERVE_BYTES: u64 = 4 << 20;
/// Additional space reserved per snapshot byte, because the old and new snapshots coexist briefly.
const SAVE_RESERVE_FACTOR: u64 = 4;
/// Interval between checks for free space.
const SPACE_POLL: Duration = Duration::from_millis(500);

/// An error reading or writing a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error("cannot store the control state snapshot")]
    Store(#[from] DbError),
    /// The snapshot is too short, or has a wrong magic number or checksum.
    #[error("the control state snapshot is damaged")]
    Damaged,
    /// Written by a newer build.
    #[error(transparent)]
    Newer(#[from] NewerBuildError),
    /// Written by an older build.
    #[error(
        "the snapshot has format {found}, which this build (format {VERSION}) no longer supports: create a \
         new cluster"
    )]
    OlderVersion { found: u8 },
    #[error("cannot decode the control state snapshot")]
    Body(#[from] DecodeError),
    #[error("cannot encode the control state snapshot")]
    Encoding(#[from] EncodeError),
}

/// Stores the newest snapshot.
#[derive(Debug)]
pub struct SnapshotStore {
    db: Db,
    table: Table,
    space: DiskSpace,
    /// The last index of the snapshot that this process saved last. Held during a save.
    saved: Mutex<u64>,
}

impl SnapshotError {
    fn is_damaged(&self) -> bool {
        match self {
            SnapshotError::Store(error) => error.is_damaged(),
            error => matches!(error, SnapshotError::Damaged),
        }
    }
}

impl SnapshotStore {
    /// Opens `raft.db`. A damaged database is moved aside and replaced by an empty one, so the caller must
    /// check that the snapshot still reaches the start of the log. Fails if the database is from a newer
    /// build. Blocks on disk I/O.
    pub fn open(dir: &DataDir, space: &DiskSpace) -> Result<SnapshotStore, ClusterError> {
        let open = |path: &Path| {
            let store = SnapshotStore::new(Db::open(path, "raft")?, space.clone())?;
            store.load().map(|_| store)
        };
        let opened_db = match open(&dir.join(NAME)) {
            Err(error) if error.is_damaged() => {
                let aside = dir.move_aside(NAME)?;
                tracing::error!(?error, put_aside = %aside.display(), "raft.db is damaged: rebuilding it");
                open(&dir.join(NAME))
            }
            opened_db => opened_db,
        };
        opened_db.map_err(|error| match error {
            SnapshotError::Store(error) => error.into(),
            error => error.into(),
        })
    }

    /// Creates a store on the `snapshots` table of `db`.
    pub fn new(db: Db, space: DiskSpace) -> Result<SnapshotStore, SnapshotError> {
        let table = db.table("snapshots")?;
        Ok(SnapshotStore { db, table, space, saved: Mutex::new(0) })
    }

    /// Waits until there is disk space for a snapshot of this size. Raft treats any error as fatal, and the
    /// log retains everything in the meantime.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn wait_for_space(&self, bytes: usize) -> Result<(), SnapshotError> {
        let mut has_warned = false;
        loop {
            match self.reserve_space(bytes) {
                Err(SnapshotError::Store(error)) if error.is_no_space() => {}
                result => return result,
            }
            if !std::mem::replace(&mut has_warned, true) {
                tracing::warn!("waiting for disk space to store a control state snapshot");
            }
            tokio::time::sleep(SPACE_POLL).await;
        }
    }

    /// Reserves space for a snapshot of this size. The reservation holds however full the disk gets. Blocks
    /// on disk I/O.
    pub fn reserve_space(&self, bytes: usize) -> Result<(), SnapshotError> {
        Ok(self.db.reserve_space(&self.space, SAVE_RESERVE_BYTES + SAVE_RESERVE_FACTOR * bytes as u64)?)
    }

    /// Durably replaces the snapshot. On failure, the old snapshot remains. Blocks on disk I/O.
    pub fn save(&self, bytes: &[u8]) -> Result<(), SnapshotError> {
        self.table.put_large(KEY, bytes)?;
        self.db.checkpoint()?;
        Ok(())
    }

    /// Like [`SnapshotStore::save`], but does nothing if a newer snapshot was already saved. openraft may
    /// install one while it is still building another.
    pub fn save_if_newer(&self, bytes: &[u8], index: u64) -> Result<(), SnapshotError> {
        let mut saved = self.saved.lock().unwrap_or_else(PoisonError::into_inner);
        if index >= *saved {
            self.save(bytes)?;
            *saved = index;
        }
        Ok(())
    }

    /// Returns the bytes of the newest snapshot.
    pub fn read(&self) -> Result<Option<Vec<u8>>, SnapshotError> {
        Ok(self.table.get_large(KEY)?.map(|bytes| bytes.to_vec()))
    }

    /// Reads and decodes the newest snapshot.
    pub fn load(&self) -> Result<Option<AppliedState>, SnapshotError> {
        self.read()?.map(|bytes| SnapshotStore::decode(&bytes)).transpose()
    }

    /// Returns the size of a state in a snapshot, excluding the header and the Raft membership.
    pub fn state_bytes(state: &ControlState) -> u64 {
        encoded_bytes(state) + additions::size_bytes(state)
    }

    /// Encodes a state as a snapshot. Never fails for a state produced by the control log.
    pub fn encode(state: &AppliedState) -> Result<Vec<u8>, SnapshotError> {
        let mut body = postcard::to_vec(&(&state.last, &state.membership, &state.control))?;
        let level = state.control.as_ref().map_or(LEVEL_MIN, ControlState::level);
        if let Some(control) = &state.control {
            additions::encode(control, &mut body)?;
        }
        let mut bytes = Vec::with_capacity(HEADER_BYTES + body.len());
        bytes.extend(MAGIC);
        bytes.push(VERSION.saturating_add(u8::try_from(level.0 - 1).unwrap_or(u8::MAX)));
        bytes.extend(crc32fast::hash(&body).to_le_bytes());
        bytes.extend(body);
        Ok(bytes)
    }

    /// Decodes a snapshot.
    pub fn decode(bytes: &[u8]) -> Result<AppliedState, SnapshotError> {
        let (header, body) = bytes.split_at_checked(HEADER_BYTES).ok_or(SnapshotError::Damaged)?;
        if header[..4] != MAGIC {
            return Err(SnapshotError::Damaged);
        }
        if header[4] < VERSION {
            return Err(SnapshotError::OlderVersion { found: header[4] });
        }
        let level = FormatLevel(1 + u32::from(header[4] - VERSION));
        if level > highest() {
            return Err(NewerBuildError { subject: "the control state snapshot", level: Some(level) }.into());
        }
        if header[5..] != crc32fast::hash(body).to_le_bytes() {
            return Err(SnapshotError::Damaged);
        }
        type SnapshotBody = (Option<LogId>, StoredMembership, Option<ControlState>);
        let ((last, membership, mut control), rest): (SnapshotBody, _) = postcard::take_from_bytes(body)?;
        if let Some(control) = &mut control {
            additions::decode_into(control, level, rest)?;
        }
        Ok(AppliedState { last, membership, control })
    }
}

#[cfg(test)]
mod tests {
    use shardloom_sharding::ids::Term;

    use shardloom_control::operations::RaiseLevel;

    use super::*;
    use shardloom_control::level::LEVEL;
    use shardloom_control::{BootstrapConfig, ControlCommand};

    #[test]
    fn older_snapshot_keeps_newer() {
        let temp = tempfile::tempdir().unwrap();
        let space = DiskSpace::open(temp.path(), Default::default()).unwrap();
        let store = SnapshotStore::open(&DataDir::open(temp.path()).unwrap(), &space).unwrap();
        store.save_if_newer(b"installed", 9).unwrap();
        store.save_if_newer(b"built", 5).unwrap();
        assert_eq!(store.read().unwrap().unwrap(), b"installed");
    }

    #[test]
    fn round_trips_and_rejects_other_versions() {
        let mut state = AppliedState::default();
        let bootstrap_command = ControlCommand::Found(Box::new(BootstrapConfig::example()));
        ControlState::apply(&mut state.control, 1, Term(1), bootstrap_command).0.unwrap();
        let mut bytes = SnapshotStore::encode(&state).unwrap();
        let decoded_state = SnapshotStore::decode(&bytes).unwrap().control;
        assert_eq!(format!("{decoded_state:?}"), format!("{:?}", state.control));

        bytes[4] = VERSION - 1;
        assert!(matches!(SnapshotStore::decode(&bytes), Err(SnapshotError::OlderVersion { .. })));
        bytes[4] = VERSION + LEVEL.0 as u8;
        let newer =
            NewerBuildError { subject: "the control state snapshot", level: Some(FormatLevel(LEVEL.0 + 1)) };
        assert!(matches!(SnapshotStore::decode(&bytes), Err(SnapshotError::Newer(error)) if error == newer));
    }

    #[test]
    fn snapshot_includes_each_levels_additions() {
        let mut state = AppliedState::default();
        let apply = |state: &mut AppliedState, index, command| {
            ControlState::apply(&mut state.control, index, Term(1), command).0.unwrap();
        };
        apply(&mut state, 1, ControlCommand::Found(Box::new(BootstrapConfig::example())));
        let bytes_before = SnapshotStore::encode(&state).unwrap();
        assert_eq!(bytes_before[4], VERSION);
        assert_eq!(SnapshotStore::decode(&bytes_before).unwrap().control.unwrap().level(), FormatLevel(1));
        let founder = BootstrapConfig::example().founder.node;
        for level in 2..=LEVEL.0 {
            let raise =
                ControlCommand::RaiseLevel(RaiseLevel { level: FormatLevel(level), proven: vec![founder] });
            apply(&mut state, u64::from(level), raise);
            let newest = SnapshotStore::encode(&state).unwrap();
            assert_eq!(u32::from(newest[4] - VERSION), level - 1);
            let decoded_state = SnapshotStore::decode(&newest).unwrap().control.unwrap();
            let control = state.control.as_ref().unwrap();
            assert_eq!(decoded_state.level(), FormatLevel(level));
            assert_eq!(format!("{decoded_state:?}"), format!("{control:?}"));
        }
    }
}
