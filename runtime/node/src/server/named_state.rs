//! A shard's state by the names of workloads, whatever namespaces their rows are under: rows whose state was deleted are not there.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use shardloom_cluster::shards::state::Earlier;
use shardloom_control::{Erasures, name_in};
use shardloom_host::StateError;
use shardloom_protocol::batch::WriteBatch;
use shardloom_protocol::shard_file::StateRow;
use shardloom_sharding::ids::{Position, Tail};
use tokio::sync::watch;

use super::state::{FrozenShard, MayWrite, NotWritten, ShardState};

/// The state of a shard as one applied control state knows the names in it.
pub struct NamedState {
    rows: Arc<dyn ShardState>,
    erasures: Arc<Erasures>,
}

impl NamedState {
    /// Names for `rows`, which go by namespaces.
    pub fn over(rows: Arc<dyn ShardState>, erasures: &Arc<Erasures>) -> Arc<dyn ShardState> {
        if erasures.is_empty() {
            return rows;
        }
        Arc::new(NamedState { rows, erasures: Arc::clone(erasures) })
    }

    /// The same batch for the namespace of its workload.
    fn placed<'a>(&self, batch: &'a WriteBatch) -> Result<Cow<'a, WriteBatch>, NotWritten> {
        let name = &batch.workload;
        if name_in(name) != name {
            return Err(NotWritten::State(format!("{name:?} is no name of a workload")));
        }
        Ok(match self.erasures.namespace(name) {
            Cow::Borrowed(_) => Cow::Borrowed(batch),
            Cow::Owned(workload) => Cow::Owned(WriteBatch { workload, ..batch.clone() }),
        })
    }
}

impl ShardState for NamedState {
    fn get(&self, workload: &str, key: &[u8]) -> Result<Option<Bytes>, StateError> {
        self.rows.get(&self.erasures.namespace(workload), key)
    }

    fn scan(
        &self,
        workload: &str,
        start: &[u8],
        end: Option<&[u8]>,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        self.rows.scan(&self.erasures.namespace(workload), start, end, rows, bytes)
    }

    fn bytes(&self, workload: &str) -> u64 {
        self.rows.bytes(&self.erasures.namespace(workload))
    }

    fn bytes_of_all(&self) -> u64 {
        self.rows.bytes_of_all()
    }

    fn namespaces(&self) -> Vec<String> {
        let all = self.rows.namespaces();
        all.iter().filter_map(|namespace| self.erasures.owner(namespace)).map(str::to_owned).collect()
    }

    fn write<'a>(&'a self, batch: &'a WriteBatch) -> BoxFuture<'a, Result<Position, NotWritten>> {
        async move { self.rows.write(&*self.placed(batch)?).await }.boxed()
    }

    fn write_when<'a>(
        &'a self,
        batch: &'a WriteBatch,
        may: &'a MayWrite<'a>,
    ) -> BoxFuture<'a, Result<Position, NotWritten>> {
        async move { self.rows.write_when(&*self.placed(batch)?, may).await }.boxed()
    }

    fn recount<'a>(&'a self, workload: &'a str) -> BoxFuture<'a, Result<(), NotWritten>> {
        async move { self.rows.recount(&self.erasures.namespace(workload)).await }.boxed()
    }

    fn freeze(&self) -> BoxFuture<'_, Result<Arc<dyn FrozenShard>, StateError>> {
        async move {
            let (rows, erasures) = (self.rows.freeze().await?, Arc::clone(&self.erasures));
            Ok(Arc::new(NamedFrozen { rows, erasures }) as Arc<dyn FrozenShard>)
        }
        .boxed()
    }

    fn last(&self) -> Position {
        self.rows.last()
    }

    fn committed(&self) -> watch::Receiver<Position> {
        self.rows.committed()
    }

    fn earlier(&self, request: u128) -> Result<Earlier, StateError> {
        self.rows.earlier(request)
    }
}

/// A shard's state at one position, by the names of workloads. Its rows come in the order of their namespaces.
struct NamedFrozen {
    rows: Arc<dyn FrozenShard>,
    erasures: Arc<Erasures>,
}

impl NamedFrozen {
    /// A row by the name whose it is; none, if it is nobody's.
    fn named(&self, row: StateRow) -> Option<StateRow> {
        let Ok((namespace, key)) = row.split_key() else { return Some(row) };
        let owner = self.erasures.owner(namespace)?;
        if owner == namespace {
            return Some(row);
        }
        Some(StateRow::of(owner, &key, row.value.clone()))
    }

    /// The key under which the row is that has this one by name.
    fn placed(&self, key: Bytes) -> Bytes {
        let row = StateRow { key, value: Bytes::new() };
        let placed = row.split_key().ok().and_then(|(name, key)| match self.erasures.namespace(name) {
            Cow::Borrowed(_) => None,
            Cow::Owned(namespace) => Some(StateRow::of(&namespace, &key, Bytes::new()).key),
        });
        placed.unwrap_or(row.key)
    }
}

impl FrozenShard for NamedFrozen {
    fn tail(&self) -> Tail {
        self.rows.tail()
    }

    fn waiting_bytes(&self) -> u64 {
        self.rows.waiting_bytes()
    }

    fn read(&self, start: Bytes, bytes: usize) -> BoxFuture<'_, Result<Vec<StateRow>, StateError>> {
        async move {
            let mut start = self.placed(start);
            loop {
                let found = self.rows.read(start, bytes).await?;
                let Some(last) = found.last() else { return Ok(found) };
                start = [&last.key[..], &[0]].concat().into();
                let named: Vec<StateRow> = found.into_iter().filter_map(|row| self.named(row)).collect();
                if !named.is_empty() {
                    return Ok(named);
                }
            }
        }
        .boxed()
    }
}
