//! What the servers of two nodes ask each other about timers. All of it is of level 6.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::timers::Schedule;

use crate::call::Call;

/// What is to become of a timer, in the turn of its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TimerAct {
    /// It fires, if it is due.
    Fire,
    /// It is due now, whatever its date, and however often it has failed.
    RunNow,
    /// It is removed.
    Drop,
    /// As `RunNow`, if its last run was given up. Of level 9.
    RunGivenUp,
    /// As `Drop`, if it is set aside. Of level 9.
    DropSetAside,
}

/// A timer of the call's key, and what is to become of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimerTurn {
    /// Its name.
    pub name: String,
    /// What becomes of it.
    pub act: TimerAct,
}

/// The same on its way to the owner of the shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimerCall {
    /// The call that it is made as. Its key is the timer's.
    pub call: Call,
    /// What is to be done in its turn.
    pub turn: TimerTurn,
}

/// Which timers of a workload are asked for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimersAsk {
    /// The workload.
    pub workload: String,
    /// Only those of this key.
    pub key: Option<String>,
    /// Only those of which runs were given up.
    pub given_up: bool,
    /// After this key and this name.
    pub after: Option<(String, String)>,
    /// At most so many.
    pub limit: usize,
}

/// Timers of a workload on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimersFound {
    /// The first of them, by key and name.
    pub timers: Vec<TimerFound>,
    /// The shards that the node serves.
    pub shards: Vec<ShardId>,
}

/// A timer as it stands.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimerFound {
    /// Whose it is.
    pub key: String,
    /// Its name.
    pub name: String,
    /// When it fires.
    pub schedule: Schedule,
    /// What it calls.
    pub method: String,
    /// What the call brings.
    pub body: Bytes,
    /// Why its last run has failed, if it has.
    pub trouble: Option<String>,
}

/// What an operator should know of a workload's timers on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimerTrouble {
    /// The workload.
    pub workload: String,
    /// Timers of which runs were given up.
    pub given_up: u64,
    /// Whether any stands still although it is due, since the workload is paused.
    pub stands_still: bool,
}
