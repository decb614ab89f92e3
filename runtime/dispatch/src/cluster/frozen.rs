//! A snapshot of a shard's state at one log position, which backups and restores read while calls continue.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use shardloom_cluster::shards::state::{FrozenState, ScanLimit};
use shardloom_control::Erasures;
use shardloom_host::StateError;
use shardloom_objects::rows;
use shardloom_protocol::shard_file::StateRow;
use shardloom_sharding::ids::Tail;

/// A snapshot of all workloads' rows, ordered by namespace.
pub struct FrozenShard {
    pub(super) state: FrozenState,
    /// `None` if every workload name is its own namespace.
    pub(super) erasures: Option<Arc<Erasures>>,
}

impl FrozenShard {
    /// Returns the last log entry in the snapshot. Others may rely on the snapshot only once that entry is
    /// committed.
    pub fn tail(&self) -> Tail {
        self.state.tail()
    }

    /// Returns the bytes of the shard's log that are held in memory while this snapshot exists.
    pub fn waiting_bytes(&self) -> u64 {
        self.state.waiting_bytes()
    }

    /// Returns the value of a workload's key. May block on disk I/O.
    pub fn get(&self, workload: &str, key: &[u8]) -> Result<Option<Bytes>, StateError> {
        let namespace =
            self.erasures.as_ref().map_or(Cow::Borrowed(workload), |erasures| erasures.namespace(workload));
        self.state.get(&namespace, key).map_err(to_state_error)
    }

    /// Returns rows in order from `start`, up to and including the row that brings their size to `bytes`.
    pub async fn read(&self, start: Bytes, bytes: usize) -> Result<Vec<StateRow>, StateError> {
        let Some(erasures) = &self.erasures else { return self.read_by_namespaces(start, bytes).await };
        let mut start = in_namespace(erasures, start);
        loop {
            let namespace_rows = self.read_by_namespaces(start, bytes).await?;
            let Some(last) = namespace_rows.last() else { return Ok(namespace_rows) };
            start = rows::next_key(&last.key);
            let named_rows: Vec<StateRow> =
                namespace_rows.into_iter().filter_map(|row| by_name(erasures, row)).collect();
            if !named_rows.is_empty() {
                return Ok(named_rows);
            }
        }
    }

    async fn read_by_namespaces(&self, start: Bytes, bytes: usize) -> Result<Vec<StateRow>, StateError> {
        let rows =
            self.state.read(start, ScanLimit { rows: usize::MAX, bytes }).await.map_err(to_state_error)?;
        Ok(rows.into_iter().map(|(key, value)| StateRow { key, value }).collect())
    }
}

/// Rekeys a row by its workload's name. Returns `None` if its state was deleted.
pub fn by_name(erasures: &Erasures, row: StateRow) -> Option<StateRow> {
    let Ok((namespace, key)) = row.split_key() else { return Some(row) };
    let owner = erasures.owner(namespace)?;
    if owner == namespace {
        return Some(row);
    }
    Some(StateRow::new(owner, &key, row.value.clone()))
}

/// Converts a key that uses the workload's name to the key under which the row is stored.
fn in_namespace(erasures: &Erasures, key: Bytes) -> Bytes {
    let row = StateRow { key, value: Bytes::new() };
    let stored_key = row.split_key().ok().and_then(|(name, key)| match erasures.namespace(name) {
        Cow::Borrowed(_) => None,
        Cow::Owned(namespace) => Some(StateRow::new(&namespace, &key, Bytes::new()).key),
    });
    stored_key.unwrap_or(row.key)
}

/// Converts an error of the replicated state to the error type of the host and its guests.
pub(super) fn to_state_error(error: impl std::fmt::Display) -> StateError {
    StateError::new(error.to_string())
}
