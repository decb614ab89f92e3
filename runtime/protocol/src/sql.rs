//! Peer requests and replies for an operator's access to an object's database. All of them need format level
//! 10.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use shardloom_sharding::ids::ShardId;

use crate::call::Call;

/// A value in one of SQLite's storage classes.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum SqlValue {
    Null,
    Integer(i64),
    Real(f64),
    Text(String),
    Blob(Vec<u8>),
}

/// Compares real numbers by their bits, so that every value equals itself.
impl PartialEq for SqlValue {
    fn eq(&self, other: &SqlValue) -> bool {
        match (self, other) {
            (SqlValue::Null, SqlValue::Null) => true,
            (SqlValue::Integer(left), SqlValue::Integer(right)) => left == right,
            (SqlValue::Real(left), SqlValue::Real(right)) => left.to_bits() == right.to_bits(),
            (SqlValue::Text(left), SqlValue::Text(right)) => left == right,
            (SqlValue::Blob(left), SqlValue::Blob(right)) => left == right,
            _ => false,
        }
    }
}

impl Eq for SqlValue {}

/// An operator's statement, or several of them if there are no values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SqlCommand {
    pub statement: String,
    pub values: Vec<SqlValue>,
    /// The name of each value. Empty if the values are bound by position.
    pub names: Vec<String>,
    /// Whether the statement may change the database.
    pub is_write: bool,
    /// The maximum run time of the statement.
    pub timeout_ms: u32,
}

/// A command and the call that carries it. No guest runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SqlCall {
    pub call: Call,
    pub command: SqlCommand,
}

/// The body of the reply to a successful [`SqlCall`], encoded with postcard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SqlReply {
    pub columns: Vec<String>,
    pub rows: Vec<Vec<SqlValue>>,
    /// The number of rows that the last statement inserted, updated or deleted.
    pub changes: u64,
    /// Whether the command changed the database.
    pub is_changed: bool,
    /// Whether the command created the database.
    pub is_created: bool,
}

/// A request for the next part of a database. The first request takes a snapshot, which the owner holds until
/// the last one. A lost part cannot be requested again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadDatabase {
    pub workload: String,
    /// The object's key.
    pub key: String,
    /// The object's shard.
    pub shard: ShardId,
    /// A random ID of the transfer.
    pub transfer: u64,
    /// The number of bytes received so far.
    pub offset: u64,
}

/// The reply to [`ReadDatabase`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DatabasePart {
    /// Consecutive pages of the SQLite file.
    Pages {
        bytes: Bytes,
        /// The size of the whole file.
        file_bytes: u64,
    },
    /// The object has no database. Contains a human-readable explanation.
    Missing(String),
    /// The object is being restored, so its rows are incomplete.
    Restoring,
}
