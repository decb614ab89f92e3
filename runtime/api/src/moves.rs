//! Shard moves between nodes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::Reader;
use shardloom_sharding::plan::Reason;

use crate::endpoint::EndpointScope::Cluster;
use crate::endpoint::{Endpoint, Verb};
use crate::string_enum::{string_enum, string_newtype};

/// Lists the moves in progress.
pub const MOVES: Endpoint<(), (), Moves> = Endpoint::new(
    Verb::Get,
    "/v1/moves",
    Reader,
    Cluster,
    "List active shard moves, with progress and estimated time remaining",
);

/// The progress of shard moves.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Moves {
    /// The number of moves in progress.
    pub in_flight: u32,
    /// The number of queued moves.
    pub waiting: u32,
    /// The bytes left to send for the moves in progress.
    pub bytes_to_go: u64,
    /// The totals of all moves, including queued ones. Null if there are no moves, or the leader did not
    /// report them.
    pub progress: Option<MoveProgress>,
    /// The moves in progress.
    pub list: Vec<Move>,
}

/// The progress of a whole join, drain or repair. Operations that overlap are counted together.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MoveProgress {
    /// The bytes copied since the moves began, or since the last election.
    pub bytes_copied: u64,
    /// The bytes left to copy for running and queued moves, estimated from the shards' sizes.
    pub bytes_left: u64,
    /// The number of shards with a running or queued move.
    pub shards_left: u32,
    /// The rate of all copies together, over the last 20 seconds.
    pub bytes_per_second: u64,
    /// The estimated time remaining at that rate, in seconds, if known.
    pub seconds_left: Option<u64>,
}

string_enum! {
    /// The phase of a move.
    MoveState {
        /// A new replica is receiving the data.
        Learning = "learning",
        /// The replicas have the data, and the owner does not change.
        Holding = "holding",
        /// A new owner is taking over.
        HandingOver = "handing-over",
    }
}

string_newtype! {
    /// The reason for a move.
    MoveReason, Reason::NAMES
}

/// A shard move.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Move {
    /// The shard number.
    pub shard: u32,
    /// The current owner.
    pub from: String,
    /// The target owner.
    pub to: String,
    /// The nodes that gain a replica.
    pub gains: Vec<String>,
    /// The nodes that lose a replica.
    pub loses: Vec<String>,
    /// The reason code.
    pub reason: MoveReason,
    /// A human-readable reason.
    pub why: String,
    /// The current phase of the move.
    pub state: MoveState,
    /// The elapsed time, in seconds.
    pub seconds: f64,
    /// Bytes sent so far.
    pub sent_bytes: u64,
    /// Total bytes to send.
    pub whole_bytes: u64,
    /// The number of shard log entries that the new replica does not have yet.
    pub entries_behind: u64,
    /// The estimated time remaining, in seconds, if known.
    pub seconds_left: Option<f64>,
}
