//! A shard's state at one position of its log, for backups and restores to read while calls go on.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use shardloom_cluster::shards::state::{FrozenState, ScanLimit};
use shardloom_control::Erasures;
use shardloom_host::StateError;
use shardloom_objects::rows;
use shardloom_protocol::shard_file::StateRow;
use shardloom_sharding::ids::Tail;

/// The rows of all workloads, in the order of their namespaces.
pub struct FrozenShard {
    pub(super) state: FrozenState,
    /// None where each name is its own namespace.
    pub(super) erasures: Option<Arc<Erasures>>,
}

impl FrozenShard {
    /// The last entry that it holds; it counts for others only once that is committed.
    pub fn tail(&self) -> Tail {
        self.state.tail()
    }

    /// Bytes of the shard's log that wait in memory for as long as this is kept.
    pub fn waiting_bytes(&self) -> u64 {
        self.state.waiting_bytes()
    }

    /// Rows from this key on, in order, ending with the one that brings them to so many bytes.
    ///
    /// # Errors
    /// The state cannot be read.
    pub async fn read(&self, start: Bytes, bytes: usize) -> Result<Vec<StateRow>, StateError> {
        let Some(erasures) = &self.erasures else { return self.read_by_namespaces(start, bytes).await };
        let mut start = in_namespace(erasures, start);
        loop {
            let found = self.read_by_namespaces(start, bytes).await?;
            let Some(last) = found.last() else { return Ok(found) };
            start = rows::after(&last.key);
            let named: Vec<StateRow> = found.into_iter().filter_map(|row| by_name(erasures, row)).collect();
            if !named.is_empty() {
                return Ok(named);
            }
        }
    }

    async fn read_by_namespaces(&self, start: Bytes, bytes: usize) -> Result<Vec<StateRow>, StateError> {
        let rows = self.state.read(start, ScanLimit { rows: usize::MAX, bytes }).await.map_err(unreadable)?;
        Ok(rows.into_iter().map(|(key, value)| StateRow { key, value }).collect())
    }
}

/// A row under the name of its workload; none, if its state was deleted.
fn by_name(erasures: &Erasures, row: StateRow) -> Option<StateRow> {
    let Ok((namespace, key)) = row.split_key() else { return Some(row) };
    let owner = erasures.owner(namespace)?;
    if owner == namespace {
        return Some(row);
    }
    Some(StateRow::of(owner, &key, row.value.clone()))
}

/// The key under which the row lies that has this one by name.
fn in_namespace(erasures: &Erasures, key: Bytes) -> Bytes {
    let row = StateRow { key, value: Bytes::new() };
    let placed = row.split_key().ok().and_then(|(name, key)| match erasures.namespace(name) {
        Cow::Borrowed(_) => None,
        Cow::Owned(namespace) => Some(StateRow::of(&namespace, &key, Bytes::new()).key),
    });
    placed.unwrap_or(row.key)
}

/// What the replicated state says, as the host and its guests hear it.
pub(super) fn unreadable(error: impl std::fmt::Display) -> StateError {
    StateError::new(error.to_string())
}
