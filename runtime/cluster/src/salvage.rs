//! Reads the remains of a stopped node's data directory, without changing it.

use std::fs::File;
use std::path::Path;

use shardloom_control::ControlState;
use shardloom_store::wal::{KnownLog, SalvagedWal};
use shardloom_store::{DataDir, DataDirError, DiskSpace, LogId, SpaceWatermarks, WalError, sectors};

use crate::ClusterError;
use crate::formats::FormatMark;
use crate::nodes::identity::IdentityStore;
use crate::raft::{SnapshotStore, StateMachine, salvaged_entry};
use crate::shards::state::salvage::SalvagedStates;

/// Opening these writes to them, so they are copied first.
const COPIED: [&str; 4] = ["formats", "formats.copy", "gossip.db", "raft.db"];

#[derive(Debug)]
pub struct SalvagedNode {
    /// The control state before the first missing entry of the control log.
    pub control: Option<ControlState>,
    /// Whether `control` includes the last entry that is known to have existed.
    pub is_control_complete: bool,
    pub states: SalvagedStates,
    _lock: Option<File>,
}

impl SalvagedNode {
    /// Verifies the data directory. `scratch` is an empty directory, which must outlive the result. Fails if
    /// the node is running. Blocks on disk I/O.
    pub fn open(data: &Path, scratch: &Path) -> Result<SalvagedNode, ClusterError> {
        let lock = DataDir::lock_for_reading(data)?;
        let dir = DataDir::open(scratch)?;
        for name in COPIED {
            let path = data.join(name);
            sectors::copy_readable(&path, &dir.join(name)).map_err(|source| DataDirError::Io {
                step: "make a temporary copy of",
                path,
                source,
            })?;
        }
        FormatMark::open(scratch)?;
        let space = DiskSpace::open(scratch, SpaceWatermarks::default()).map_err(|source| {
            DataDirError::Io { step: "check free disk space for", path: scratch.to_owned(), source }
        })?;
        let wal =
            read_wal(data, IdentityStore::open(&dir, &space).ok().and_then(|identity| identity.known_log()))?;

        let mut state = SnapshotStore::open(&dir, &space)?.load()?.unwrap_or_default();
        let mut entry_count = state.last.map_or(0, |last| last.index + 1);
        while let Some(entry) = salvaged_entry(&wal, entry_count) {
            StateMachine::apply_entry(&mut state, entry, &mut Vec::new());
            entry_count += 1;
        }
        Ok(SalvagedNode {
            is_control_complete: state.control.is_some() && entry_count == wal.last_index(LogId::CONTROL),
            control: state.control,
            states: SalvagedStates::open(data, scratch, &space, wal)?,
            _lock: lock,
        })
    }
}

/// Reads the node's own log. A node that expected help from its peers has moved that log aside.
fn read_wal(data: &Path, known: Option<KnownLog>) -> Result<SalvagedWal, WalError> {
    let moved = (1..).map(|number| data.join(format!("wal.damaged-{number}"))).take_while(|dir| dir.exists());
    for dir in Some(data.join("wal")).filter(|dir| dir.exists()).into_iter().chain(moved) {
        let wal = SalvagedWal::read(&dir, known)?;
        if !wal.is_empty() {
            return Ok(wal);
        }
    }
    Ok(SalvagedWal::default())
}
