//! The state of the test cluster's shards: one copy, which outlives every owner, as the replicated log does.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use shardloom::server::state::{FrozenShard, MayWrite, NotWritten, ShardState};
use shardloom_cluster::shards::state::Earlier;
use shardloom_host::{StateError, StateView};
use shardloom_objects::memory::Rows;
use shardloom_protocol::batch::WriteBatch;
use shardloom_protocol::shard_file::StateRow;
use shardloom_sharding::ids::{Epoch, Position, Tail};
use shardloom_sharding::requests::RequestId;
use tokio::sync::{oneshot, watch};

#[derive(Default)]
struct Log {
    rows: BTreeMap<(String, Bytes), Bytes>,
    replies: HashMap<u128, (Position, Bytes)>,
    last: Position,
    held: bool,
    /// Bytes that are recorded for each workload and not there.
    phantom: u64,
    /// What the next write waits for.
    delay: Option<oneshot::Receiver<()>>,
    memory: Memory,
}

/// What a shard remembers of the calls that it has carried out.
#[derive(Clone, Copy, Default)]
pub(crate) enum Memory {
    #[default]
    Whole,
    NoReplies,
    Nothing,
    /// Only those that were taken after this time.
    Since(SystemTime),
}

/// One shard's state.
#[derive(Default)]
pub(crate) struct TestState {
    log: Mutex<Log>,
    committed: Mutex<watch::Sender<Position>>,
}

impl TestState {
    /// From now on nothing is committed, until [`TestState::commit`].
    pub(crate) fn hold(&self) {
        self.log.lock().unwrap().held = true;
    }

    /// Records too much for every workload, until somebody counts.
    pub(crate) fn misrecord(&self, bytes: u64) {
        self.log.lock().unwrap().phantom = bytes;
    }

    /// Has the next write wait until something is sent, or the sender dropped: as where the way to the log is full. Those after it do not wait.
    pub(crate) fn delay_next_write(&self) -> oneshot::Sender<()> {
        let (go_on, delay) = oneshot::channel();
        self.log.lock().unwrap().delay = Some(delay);
        go_on
    }

    /// Whether a write has come that waits for that.
    pub(crate) fn is_delaying(&self) -> bool {
        self.log.lock().unwrap().delay.is_none()
    }

    fn add(&self, batch: &WriteBatch) -> Position {
        let mut log = self.log.lock().unwrap();
        for change in &batch.changes {
            let key = (batch.workload.clone(), change.key.clone());
            match &change.value {
                Some(value) => log.rows.insert(key, value.clone()),
                None => log.rows.remove(&key),
            };
        }
        log.last = log.last.next();
        let last = log.last;
        if let Some(reply) = &batch.reply {
            log.replies.insert(batch.request, (last, reply.clone()));
        }
        if !log.held {
            self.committed.lock().unwrap().send_replace(last);
        }
        last
    }

    /// From now on no more is known than this.
    pub(crate) fn remember(&self, memory: Memory) {
        self.log.lock().unwrap().memory = memory;
    }

    /// How many batches were written.
    pub(crate) fn writes(&self) -> usize {
        self.log.lock().unwrap().last.0 as usize
    }

    /// Tells who has opened it that their epoch is over.
    pub(crate) fn end_epoch(&self) {
        let next = watch::Sender::new(self.last());
        *self.committed.lock().unwrap() = next;
    }

    /// Commits everything, from now on at once.
    pub(crate) fn commit(&self) {
        let mut log = self.log.lock().unwrap();
        log.held = false;
        self.committed.lock().unwrap().send_replace(log.last);
    }
}

impl ShardState for TestState {
    fn get(&self, workload: &str, key: &[u8]) -> Result<Option<Bytes>, StateError> {
        let log = self.log.lock().unwrap();
        Ok(log.rows.get(&(workload.to_owned(), Bytes::copy_from_slice(key))).cloned())
    }

    fn scan(
        &self,
        workload: &str,
        start: &[u8],
        end: Option<&[u8]>,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        let log = self.log.lock().unwrap();
        let inside = |key: &Bytes| key[..] >= *start && end.is_none_or(|end| key[..] < *end);
        let found = log.rows.iter().filter(|((owner, key), _)| owner == workload && inside(key));
        let found = found.take(rows).map(|((_, key), value)| (key.clone(), value.clone()));
        Rows(found.collect()).scan(start, end, rows, bytes)
    }

    fn bytes(&self, workload: &str) -> u64 {
        let log = self.log.lock().unwrap();
        let rows = log.rows.iter().filter(|((owner, _), _)| owner == workload);
        log.phantom + rows.map(|((_, key), value)| (key.len() + value.len()) as u64).sum::<u64>()
    }

    fn bytes_of_all(&self) -> u64 {
        let log = self.log.lock().unwrap();
        log.rows.iter().map(|((_, key), value)| (key.len() + value.len()) as u64).sum()
    }

    fn namespaces(&self) -> Vec<String> {
        let log = self.log.lock().unwrap();
        let mut found: Vec<String> = log.rows.keys().map(|(owner, _)| owner.clone()).collect();
        found.dedup();
        found
    }

    fn recount<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<(), NotWritten>> {
        self.misrecord(0);
        async { Ok(()) }.boxed()
    }

    fn write<'a>(&'a self, batch: &'a WriteBatch) -> BoxFuture<'a, Result<Position, NotWritten>> {
        self.write_when(batch, &|_| true)
    }

    fn write_when<'a>(
        &'a self,
        batch: &'a WriteBatch,
        may: &'a MayWrite<'a>,
    ) -> BoxFuture<'a, Result<Position, NotWritten>> {
        let delay = self.log.lock().unwrap().delay.take();
        async move {
            if let Some(delay) = delay {
                let _ = delay.await;
            }
            if may(self.last()) { Ok(self.add(batch)) } else { Err(NotWritten::Overtaken) }
        }
        .boxed()
    }

    fn freeze(&self) -> BoxFuture<'_, Result<Arc<dyn FrozenShard>, StateError>> {
        let log = self.log.lock().unwrap();
        let row = |((workload, key), value): (&(String, Bytes), &Bytes)| StateRow {
            key: [&[workload.len() as u8], workload.as_bytes(), key].concat().into(),
            value: value.clone(),
        };
        let mut rows: Vec<StateRow> = log.rows.iter().map(row).collect();
        rows.sort_by(|a, b| a.key.cmp(&b.key));
        let frozen: Arc<dyn FrozenShard> = Arc::new(TestFrozen { last: log.last, rows });
        async { Ok(frozen) }.boxed()
    }

    fn last(&self) -> Position {
        self.log.lock().unwrap().last
    }

    fn committed(&self) -> watch::Receiver<Position> {
        self.committed.lock().unwrap().subscribe()
    }

    fn earlier(&self, request: u128) -> Result<Earlier, StateError> {
        let log = self.log.lock().unwrap();
        let taken = UNIX_EPOCH + Duration::from_micros(RequestId(request).number());
        Ok(match (log.replies.get(&request), log.memory) {
            (_, Memory::Nothing) => Earlier::Unknown,
            (_, Memory::Since(since)) if taken < since => Earlier::Unknown,
            (Some((at, reply)), Memory::Whole | Memory::Since(_)) => Earlier::Replied(*at, reply.clone()),
            (Some((at, _)), Memory::NoReplies) => Earlier::CarriedOut(*at),
            (None, _) => Earlier::Nothing,
        })
    }
}

struct TestFrozen {
    last: Position,
    rows: Vec<StateRow>,
}

impl FrozenShard for TestFrozen {
    fn tail(&self) -> Tail {
        Tail { stamp: Epoch(1), position: self.last }
    }

    fn read(&self, start: Bytes, _bytes: usize) -> BoxFuture<'_, Result<Vec<StateRow>, StateError>> {
        // As little at once as may be, so that every reader has to go on.
        let row = self.rows.iter().find(|row| row.key >= start).cloned();
        async move { Ok(row.into_iter().collect()) }.boxed()
    }
}
