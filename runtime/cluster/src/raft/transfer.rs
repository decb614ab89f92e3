//! A large append that is sent in the background.
//!
//! openraft cancels an append after one heartbeat interval, and resends it from the start. An append that
//! takes longer would never be acknowledged, and would block heartbeats to the follower. A transfer outlives
//! those attempts. Each attempt sends a heartbeat instead, until the follower has the entries.

use std::future::Future;
use std::time::Duration;

use openraft::Vote;
use openraft::raft::AppendEntriesRequest;
use shardloom_sharding::ids::NodeId;
use tokio::task::JoinSet;

use super::config::{LogId, TypeConfig};

/// The progress of a [`AppendTransfer`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TransferState {
    InFlight,
    /// The follower has stored the entries.
    Stored,
    Failed,
}

/// An append in the background. Dropping it cancels the request.
#[derive(Debug)]
pub(super) struct AppendTransfer {
    vote: Vote<NodeId>,
    previous: Option<LogId>,
    pub(super) last: Option<LogId>,
    pub(super) state: TransferState,
    task: JoinSet<bool>,
}

impl AppendTransfer {
    /// Runs `send`, which returns whether the follower has stored the entries of `append`.
    pub(super) fn start(
        append: &AppendEntriesRequest<TypeConfig>,
        send: impl Future<Output = bool> + Send + 'static,
    ) -> AppendTransfer {
        let mut task = JoinSet::new();
        task.spawn(send);
        let (vote, previous, last) = (append.vote, append.prev_log_id, last_log_id(append));
        AppendTransfer { vote, previous, last, state: TransferState::InFlight, task }
    }

    /// Returns whether `append` starts with the entries of this transfer, and the transfer can still deliver
    /// them.
    pub(super) fn serves(&self, append: &AppendEntriesRequest<TypeConfig>) -> bool {
        (self.vote, self.previous) == (append.vote, append.prev_log_id)
            && self.last <= last_log_id(append)
            && self.state != TransferState::Failed
    }

    /// Waits at most `limit` for the transfer to finish.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub(super) async fn wait(&mut self, limit: Duration) {
        if let Ok(Some(result)) = tokio::time::timeout(limit, self.task.join_next()).await {
            self.state = if result.unwrap_or(false) { TransferState::Stored } else { TransferState::Failed };
        }
    }
}

pub(super) fn last_log_id(append: &AppendEntriesRequest<TypeConfig>) -> Option<LogId> {
    append.entries.last().map(|entry| entry.log_id)
}
