//! Peer requests and replies about timers. They need format level 6 unless noted otherwise.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use shardloom_sharding::timers::Schedule;

use crate::call::Call;
use crate::listing::ListRequest;

/// The name of the internal timer that executes a key's messages. A guest's timer names
/// cannot contain control characters.
pub const MESSAGES: &str = "\x01";

/// The name of the internal timer that removes a key's expired values.
pub const EXPIRY_TIMER_NAME: &str = "\x02";

/// The name of the internal timer that removes the rows of an erased key.
pub const ERASING: &str = "\x03";

/// The name of the internal timer that removes a key's feed once it has no subscribers.
pub const FEED_CLEANUP: &str = "\x04";

/// The name of the internal timer that polls the nodes of a key's sockets.
pub const SOCKETS: &str = "\x05";

/// The name of the internal timer that completes or discards a key's restore.
pub const RESTORING: &str = "\x06";

/// Whether a timer name is reserved for internal timers.
pub fn is_internal(name: &str) -> bool {
    name.starts_with(char::is_control)
}

/// An action on a timer, serialized with the calls of its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TimerAction {
    /// Fires the timer if it is due.
    Fire,
    /// Makes the timer due now, regardless of its due time and past failures.
    RunNow,
    /// Deletes the timer.
    Drop,
    /// Like `RunNow`, but only if its last run was dead-lettered.
    RunGivenUp,
    /// Like `Drop`, but only if it is dead-lettered and no longer scheduled.
    DropSetAside,
}

/// An action on one timer of the call's key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimerCommand {
    /// The timer's name.
    pub name: String,
    pub act: TimerAction,
}

/// A [`TimerCommand`] that is routed to the shard's owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimerCall {
    /// The call that carries it. Its key is the timer's.
    pub call: Call,
    pub turn: TimerCommand,
}

/// A request to list a workload's timers, which are identified by name.
pub type TimersRequest = ListRequest<String>;

/// A result of a [`TimersRequest`]. Results are ordered by key and name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedTimer {
    pub key: String,
    pub name: String,
    pub schedule: Schedule,
    pub method: String,
    pub body: Bytes,
    /// The error of the last run, if it failed.
    pub trouble: Option<String>,
}

/// Problems with a workload's timers on one node that need an operator's attention.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimerAlert {
    pub workload: String,
    /// The number of timers with dead-lettered runs.
    pub given_up: u64,
    /// Whether any timer is due but cannot run because the workload is paused.
    pub stands_still: bool,
}
