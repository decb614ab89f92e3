//! Opens a node's data directory in two steps. The databases are opened second, because a node that has lost
//! its logs must be readmitted by the cluster before it uses any data that depended on them.

use std::path::Path;
use std::sync::Arc;

use shardloom_store::state::release_for_startup;
use shardloom_store::{
    DataDir, DataDirError, DiskSpace, RecoveryReport, SpaceWatermarks, Wal, WalError, WalOptions,
};

use crate::ClusterError;
use crate::formats::FormatMark;
use crate::nodes::identity::{IdentityStore, LogStatus};
use crate::raft::SnapshotStore;
use crate::shards::state::{self, OpenedStateDb, PeerAvailability};

/// The subdirectory of the write-ahead log.
const WAL: &str = "wal";
/// The databases that depend on the write-ahead log.
const DEPENDENT_DATABASES: [&str; 3] = ["raft.db", state::NAME, state::LEGACY_NAME];

/// The node's logs and identity.
pub(super) struct NodeStorage {
    pub(super) dir: DataDir,
    pub(super) space: DiskSpace,
    pub(super) mark: FormatMark,
    pub(super) wal: Wal,
    pub(super) recovery: RecoveryReport,
    pub(super) identity: IdentityStore,
    pub(super) logs: LogStatus,
}

/// All storage that is open before the node knows its cluster.
pub(super) struct OpenedStorage {
    pub(super) storage: NodeStorage,
    pub(super) snapshots: Arc<SnapshotStore>,
    pub(super) state: OpenedStateDb,
}

impl NodeStorage {
    /// Opens the logs and the identity. If a log is damaged before its tail and the cluster can replace the
    /// data, the log is moved aside and treated as lost. Blocks on disk I/O.
    pub(super) fn open(
        data: &Path,
        wal: WalOptions,
        marks: SpaceWatermarks,
    ) -> Result<NodeStorage, ClusterError> {
        let dir = DataDir::open(data)?;

        let space = DiskSpace::open(data, marks).map_err(|source| DataDirError::Io {
            step: "check free disk space for",
            path: data.to_path_buf(),
            source,
        })?;
        release_for_startup(&dir.join(state::NAME), &space);
        let mark = FormatMark::open(data)?;
        let mut identity = IdentityStore::open(&dir, &space)?;
        let open_wal =
            || Wal::open_after(&dir.join(WAL), wal.clone(), identity.last_boot(), identity.known_log());
        let (wal, recovery) = match open_wal() {
            Err(damage @ WalError::Damaged { .. }) if identity.has_peers() => {
                let aside = dir.move_aside(WAL)?;
                tracing::error!(%damage, put_aside = %aside.display(),
                    "the write-ahead log is damaged; treating it as lost"
                );
                open_wal()?
            }
            result => result?,
        };
        if recovery.torn_bytes > 0 {
            tracing::warn!(bytes = recovery.torn_bytes, "truncated the torn tail of the write-ahead log");
        }
        if identity.known_log().is_none() && !wal.logs().is_empty() {
            return Err(ClusterError::IdentityLost);
        }
        let logs = identity.start(recovery.disk, recovery.boot)?;
        Ok(NodeStorage { dir, space, mark, wal, recovery, identity, logs })
    }

    /// Moves aside the databases that depended on the lost logs, and adopts the new logs. Call this once the
    /// cluster has readmitted the node. Blocks on disk I/O.
    pub(super) fn reset_after_readmission(&mut self) -> Result<(), ClusterError> {
        for name in DEPENDENT_DATABASES.into_iter().filter(|name| self.dir.join(name).exists()) {
            let aside = self.dir.move_aside(name)?;
            tracing::warn!(put_aside = %aside.display(),
                "rebuilding a database that depended on the lost logs"
            );
        }
        self.identity.record_rejoin(self.recovery.disk)?;
        self.logs = LogStatus::Kept;
        Ok(())
    }

    /// Opens the databases that depend on the logs. Blocks on disk I/O, so call it from a blocking thread of
    /// a runtime.
    pub(super) fn open_databases(self, cache_bytes: u64) -> Result<OpenedStorage, ClusterError> {
        let snapshots = Arc::new(SnapshotStore::open(&self.dir, &self.space)?);
        let peer_availability =
            if self.identity.has_peers() { PeerAvailability::Known } else { PeerAvailability::None };
        let state = state::open(
            &self.dir,
            &self.wal,
            self.recovery.disk,
            &self.space,
            peer_availability,
            cache_bytes,
        )?;
        Ok(OpenedStorage { storage: self, snapshots, state })
    }
}
