//! The state of a shard that this node serves, addressed by workload name. Rows are stored under namespaces,
//! and a name gets a new namespace when its state is deleted. See [`Erasures`].

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use shardloom_cluster::shards::state::{self as replicated, PriorOutcome, ScanLimit, ServedState};
use shardloom_control::level::{FormatLevel, LARGE_MESSAGES};
use shardloom_control::{Erasures, workload_of_namespace};
use shardloom_host::{StateError, Write};
use shardloom_protocol::batch::{Change, ROW_BYTES_MAX, WriteBatch};
use shardloom_protocol::peer::TransferError;
use shardloom_sharding::ids::Position;
use tokio::sync::watch;
use tokio::time::timeout;

use super::frozen::{FrozenShard, to_state_error};
use crate::problem::Code;

/// How long a read or write outside a call may wait for its commit. It is longer than a handover.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Converts writes to the log's representation.
pub fn to_changes(writes: Vec<Write>) -> Vec<Change> {
    writes.into_iter().map(|Write { key, value }| Change { key, value }).collect()
}

/// Creates a batch that belongs to no call.
pub fn batch(workload: &str, changes: Vec<Change>) -> WriteBatch {
    WriteBatch { request: 0, workload: workload.to_owned(), changes, reply: None, idempotency: None }
}

/// Rejects the large rows of messages while a replica may be unable to store them. Calls and restores check
/// this, because only they add rows.
pub fn check_large_rows(level: FormatLevel, has_any: impl FnOnce() -> bool) -> Result<(), String> {
    if level < LARGE_MESSAGES && has_any() {
        return Err(format!(
            "a message is limited to {ROW_BYTES_MAX} bytes until the cluster's upgrade is finished"
        ));
    }
    Ok(())
}

/// A write precondition, given the position of the newest write ([`ShardState::last_write_position`]). It
/// must not block.
pub type WriteCondition<'a> = dyn Fn(Position) -> bool + Send + Sync + 'a;

/// A shard's state in the epoch for which it was opened. Calls of one workload must not overlap.
pub struct ShardState {
    served: Arc<ServedState>,
    /// `None` if every workload name is its own namespace.
    erasures: Option<Arc<Erasures>>,
}

impl ShardState {
    /// Opens the state by workload name, which hides the rows of deleted states.
    pub(super) fn by_names(served_state: Arc<ServedState>, erasures: &Arc<Erasures>) -> ShardState {
        ShardState { served: served_state, erasures: (!erasures.is_empty()).then(|| Arc::clone(erasures)) }
    }

    /// Opens the state with all rows. Every `workload` parameter then takes a namespace.
    pub(super) fn by_namespaces(served_state: Arc<ServedState>) -> ShardState {
        ShardState { served: served_state, erasures: None }
    }

    /// Returns the value of a workload's key, including uncommitted writes of this epoch. Fails if the state
    /// cannot be read or is no longer served.
    pub fn get(&self, workload: &str, key: &[u8]) -> Result<Option<Bytes>, StateError> {
        self.served.get(&self.namespace(workload), key).map_err(to_state_error)
    }

    /// Returns up to `rows` rows in order from `start` to `end` (exclusive), stopping after the row that
    /// brings the keys and values to `bytes`.
    pub fn scan(
        &self,
        workload: &str,
        start: &[u8],
        end: Option<&[u8]>,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        self.served
            .scan(&self.namespace(workload), start, end, ScanLimit { rows, bytes })
            .map_err(to_state_error)
    }

    /// Like [`ShardState::scan`], but starts at the last row of the range, and reads in descending order.
    pub fn scan_reverse(
        &self,
        workload: &str,
        start: &[u8],
        end: Option<&[u8]>,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        self.served
            .scan_reverse(&self.namespace(workload), start, end, ScanLimit { rows, bytes })
            .map_err(to_state_error)
    }

    /// See [`ServedState::is_disk_full`].
    pub fn is_disk_full(&self) -> bool {
        self.served.is_disk_full()
    }

    /// See [`ServedState::damaged_reads`].
    pub fn damaged_reads(&self) -> u64 {
        self.served.damaged_reads()
    }

    /// Returns the size of the workload's keys and values on the shard.
    pub fn bytes(&self, workload: &str) -> u64 {
        self.served.bytes(&self.namespace(workload))
    }

    /// Like [`ShardState::bytes`], for all workloads together.
    pub fn total_bytes(&self) -> u64 {
        self.served.total_bytes()
    }

    /// Returns the workloads that are recorded as having data on the shard, or the raw namespaces if the
    /// state was opened by namespace.
    pub fn namespaces(&self) -> Vec<String> {
        let all_namespaces = self.served.workloads();
        let Some(erasures) = &self.erasures else { return all_namespaces };
        all_namespaces.iter().filter_map(|namespace| erasures.owner(namespace)).map(str::to_owned).collect()
    }

    /// Appends a batch to the shard's log and returns its position. Later reads see it immediately, and it is
    /// durable once [`ShardState::committed`] reaches that position. On error, nothing was written.
    pub async fn write(&self, batch: &WriteBatch) -> Result<Position, ShardWriteError> {
        self.write_when(batch, &|_| true).await
    }

    /// Like [`ShardState::write`], but checks `condition` at the moment the batch becomes visible to reads.
    /// Fails with [`ShardWriteError::Conflict`] if the condition is false.
    pub async fn write_when(
        &self,
        batch: &WriteBatch,
        condition: &WriteCondition<'_>,
    ) -> Result<Position, ShardWriteError> {
        let batch = self.in_namespace(batch)?;
        Ok(self.served.write_if(&batch, condition).await?)
    }

    /// Recounts the workload's size, so that [`ShardState::bytes`] is accurate from then on. On error nothing
    /// changes. Fails with [`ShardWriteError::Conflict`] if the workload wrote in the meantime.
    pub async fn recount(&self, workload: &str) -> Result<(), ShardWriteError> {
        Ok(self.served.recount(&self.namespace(workload)).await?)
    }

    /// Takes a snapshot of all workloads' state. It stays unchanged while calls continue, until it is
    /// dropped.
    pub async fn freeze(&self) -> Result<Arc<FrozenShard>, StateError> {
        let state = self.served.freeze().await.map_err(to_state_error)?;
        Ok(Arc::new(FrozenShard { state, erasures: self.erasures.clone() }))
    }

    /// Returns the position of this epoch's newest write. Everything that a read has seen is committed once
    /// that position is.
    pub fn last_write_position(&self) -> Position {
        self.served.last()
    }

    /// Returns a watch on the commit position. It closes when the shard is no longer served in this epoch.
    pub fn committed(&self) -> watch::Receiver<Position> {
        self.served.committed()
    }

    /// Waits until a write quorum has the log up to `position`. Fails after `COMMIT_TIMEOUT`, or if the shard
    /// is no longer served.
    pub async fn await_commit(&self, position: Position) -> Result<(), TransferError> {
        match timeout(
            COMMIT_TIMEOUT,
            self.committed().wait_for(|commit_position| *commit_position >= position),
        )
        .await
        {
            Ok(Ok(_)) => Ok(()),
            _ => Err(TransferError::NotServed),
        }
    }

    /// Returns the result of a call's earlier attempts, if they wrote anything.
    pub fn earlier_attempt(&self, request: u128) -> Result<PriorOutcome, StateError> {
        self.served.prior_outcome(request).map_err(to_state_error)
    }

    fn namespace<'a>(&self, workload: &'a str) -> Cow<'a, str> {
        self.erasures.as_ref().map_or(Cow::Borrowed(workload), |erasures| erasures.namespace(workload))
    }

    /// Returns the batch with its workload name replaced by the namespace.
    fn in_namespace<'a>(&self, batch: &'a WriteBatch) -> Result<Cow<'a, WriteBatch>, ShardWriteError> {
        let name = &batch.workload;
        if self.erasures.is_some() && workload_of_namespace(name) != name {
            return Err(ShardWriteError::State(format!("{name:?} is not a valid workload name")));
        }
        Ok(match self.namespace(name) {
            Cow::Borrowed(_) => Cow::Borrowed(batch),
            Cow::Owned(workload) => Cow::Owned(WriteBatch { workload, ..batch.clone() }),
        })
    }
}

/// The reason that a call's writes did not reach the log.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ShardWriteError {
    #[error("the shard is no longer served in this epoch")]
    NotServed,
    /// A conflicting write came first.
    #[error("conflict with a concurrent write")]
    Conflict,
    #[error("the workload's state was deleted concurrently")]
    Deleted,
    /// The writes exceed a limit.
    #[error("{0}")]
    TooLarge(String),
    /// A query or a read-only method tried to write.
    #[error("{0}")]
    ReadOnly(String),
    /// This node's disk is full.
    #[error("the disk of the shard's owner is full: free disk space on that node")]
    DiskFull {
        /// How long the disk has been full.
        full_for: Duration,
    },
    /// The writes may succeed later. Holds the reason that they cannot now.
    #[error("{0}")]
    Busy(String),
    /// The object is in the middle of the switch of a staged restore.
    #[error("the object is being restored, imported or migrated: retry shortly")]
    Restoring,
    #[error("an operator has made the workload read-only with `shardloom fence`: retry later")]
    Fenced,
    /// Like `Fenced`, but a retry would send the call's request again.
    #[error(
        "an operator made the workload read-only with `shardloom fence` after this call had sent an HTTP \
         request: check the request's effect before you retry"
    )]
    FencedAfterRequest,
    /// One of the messages has no destination.
    #[error("{0}")]
    NoReceiver(String),
    /// The state cannot be read.
    #[error("{0}")]
    State(String),
}

impl ShardWriteError {
    /// Returns the outcome and the reason if this error uses up an attempt of a timer or a message.
    pub(crate) fn as_failed_attempt(&self) -> Option<(Code, &String)> {
        match self {
            ShardWriteError::TooLarge(reason) | ShardWriteError::NoReceiver(reason) => {
                Some((Code::GuestLimit, reason))
            }
            ShardWriteError::ReadOnly(reason) => Some((Code::Failed, reason)),
            _ => None,
        }
    }
}

impl From<StateError> for ShardWriteError {
    fn from(error: StateError) -> ShardWriteError {
        ShardWriteError::State(error.to_string())
    }
}

impl From<replicated::BatchWriteError> for ShardWriteError {
    fn from(error: replicated::BatchWriteError) -> ShardWriteError {
        match error {
            replicated::BatchWriteError::NotServed => ShardWriteError::NotServed,
            replicated::BatchWriteError::Conflict => ShardWriteError::Conflict,
            replicated::BatchWriteError::TooLarge { .. } => ShardWriteError::TooLarge(error.to_string()),
            replicated::BatchWriteError::DiskFull { full_for } => ShardWriteError::DiskFull { full_for },
            replicated::BatchWriteError::Backlog => ShardWriteError::Busy(error.to_string()),
            replicated::BatchWriteError::State(error) => ShardWriteError::State(error.to_string()),
        }
    }
}
