//! Peer requests and replies about objects. All of them need format level 5 or later.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use shardloom_sharding::ids::ShardId;

use crate::call::Call;
use crate::history::{PastRequest, PastState};
use crate::migrations::MigrateCommand;
use crate::shard_file::StateRow;

/// A request to list a workload's objects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectsRequest {
    pub workload: String,
    /// Restricts the list to keys with this prefix.
    pub prefix: String,
    /// The key after which to start.
    pub after: Option<String>,
    /// Maximum number of results.
    pub limit: usize,
}

/// Changes to an object's rows: each key within the object, and its new value or `None` to remove it.
pub type RowChanges = Vec<(Bytes, Option<Bytes>)>;

/// A manual change to an object's state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectEdit {
    /// The call that carries it. No guest runs.
    pub call: Call,
    pub changes: RowChanges,
}

/// A request of a staged restore, forwarded to the object's owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreCall {
    /// The call that carries it. No guest runs.
    pub call: Call,
    pub request: RestoreRequest,
}

/// A request of the staged restore of one object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreRequest {
    /// The restore's ID, which the client chooses at random.
    pub id: u64,
    pub action: RestoreAction,
}

/// The requests of a staged restore, in the order in which a client sends them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreAction {
    /// Starts the restore, and cancels any other restore of the object that has not committed.
    Begin {
        /// The idle timeout, after which the owner discards the restore.
        ttl_ms: u32,
    },
    /// Stages rows. Parts are numbered consecutively from 0.
    Stage { part: u32, rows: Vec<StateRow> },
    /// Replaces the object with the staged rows, provided that there are this many parts.
    Commit { parts: u32, mode: CommitMode },
    /// Completes the restore if it has committed, and cancels it otherwise.
    End,
}

/// The rows that a restore replaces, and its precondition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommitMode {
    /// Replaces the whole object.
    Replace,
    /// The same, but fails if the object has values, timers or messages.
    IfAbsent,
    /// Replaces only the SQL database, and fails unless it has this stamp.
    Database { stamp: u128 },
    /// Replaces only the values, the database and the timers. Fails unless the object's history has this ID
    /// and, without `force`, has space for the replaced state.
    Rewind { history: u64, force: bool },
    /// Like `Database`, but history records it as a migration.
    Migration { stamp: u128 },
    /// Like `Rewind`, but the owner stages the changed rows from the object's history. Requires format level
    /// 12.
    RewindTo { state: PastState, force: bool },
}

/// A request to read an object's rows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectRowsRequest {
    pub workload: String,
    /// The object's key.
    pub key: String,
    /// The object's shard.
    pub shard: ShardId,
    /// The key within the object after which to start, in the order of the listing.
    pub after: Option<Vec<u8>>,
}

/// A request to list objects with their sizes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SizesRequest {
    pub page: ObjectsRequest,
    pub subject: SizeSubject,
}

/// The data that a [`SizesRequest`] lists and measures.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SizeSubject {
    State,
    /// With a version, lists only the objects to which it has written.
    History {
        version: Option<u64>,
    },
}

/// An operator's command for an object's owner. Its reply is encoded with postcard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObjectCommand {
    Migrate(Box<MigrateCommand>),
    ListRestorePoints,
    ReadPast(PastRequest),
}

impl ObjectCommand {
    pub fn is_write(&self) -> bool {
        matches!(self, ObjectCommand::Migrate(command) if command.commit)
    }
}
