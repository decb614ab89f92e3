//! The output gate of a shard task, which holds a guest's result until everything that it depends on is
//! committed.
//!
//! Calls run ahead of the quorum, so a call may read the previous call's uncommitted writes. No result,
//! including rejections and traps, is released until the log is committed up to the newest write that the
//! call could have seen (rule 25).

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;

use shardloom_cluster::shards::serving::CallPermit;
use shardloom_sharding::ids::Position;
use tokio::sync::{oneshot, watch};

use super::commit_latency::CommitLatency;
use crate::calls::outcome::CallOutcome;
use crate::calls::records::version_counts::CallTracker;
use crate::cluster::state::ShardState;
use crate::problem::Code;

/// The maximum number of held results per shard task. At the limit no further call starts, so that a task
/// cannot run far ahead of its disks.
pub const GATED_MAX: usize = 64;

/// A result held at the output gate.
#[derive(Debug)]
pub struct GatedReply {
    /// The permit under which the call ran.
    pub permit: CallPermit,
    pub outcome: CallOutcome,
    pub reply: oneshot::Sender<CallOutcome>,
    pub log_effect: LogEffect,
    /// The log position that must be committed first.
    pub position: Position,
    pub tracker: CallTracker,
    /// When the result reached the gate.
    pub gated_at: Instant,
}

/// Whether a call has appended to the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogEffect {
    /// The call appended a batch, which may outlive this epoch.
    Appended,
    /// The call appended nothing, as if it had not run.
    Unchanged,
}

impl GatedReply {
    /// Sends the result if the permit is still valid, and abandons it otherwise.
    fn release(self, now: Instant) {
        if self.permit.may_reply() {
            // Drop the permit first, so that a handover that waits for this call need not wait for the caller
            // to read the reply.
            drop(self.permit);
            // A streaming guest stops when its caller disconnects, so the missing response is not the guest's
            // fault.
            let is_disconnected = self.reply.is_closed();
            let is_no_response =
                matches!(&self.outcome, CallOutcome::Failed(problem) if problem.code == Code::NoResponse);
            if !(is_disconnected && is_no_response) {
                self.tracker.record(&self.outcome, now);
            }
            let _ = self.reply.send(self.outcome);
        } else {
            self.abandon();
        }
    }

    /// Has the call routed again, because only the log can tell whether its writes committed.
    fn abandon(self) {
        drop(self.permit);
        let _ = self.reply.send(match self.log_effect {
            LogEffect::Appended => CallOutcome::Lost,
            LogEffect::Unchanged if matches!(self.outcome, CallOutcome::Aborted) => CallOutcome::Aborted,
            LogEffect::Unchanged => CallOutcome::NotRun,
        });
    }
}

/// The held results of one epoch, in call order.
#[derive(Debug, Default)]
pub struct OutputGate {
    waiting: VecDeque<GatedReply>,
    committed: Option<watch::Receiver<Position>>,
    /// Receives the time that each result waited.
    commit_latency: Option<Arc<CommitLatency>>,
}

impl OutputGate {
    pub fn new(commit_latency: Arc<CommitLatency>) -> OutputGate {
        OutputGate { commit_latency: Some(commit_latency), ..OutputGate::default() }
    }

    /// Switches to another epoch's state, and returns the number of results abandoned. A finished epoch
    /// commits nothing more.
    pub fn switch_to(&mut self, state: &Arc<ShardState>) -> usize {
        self.committed = Some(state.committed());
        self.abandon_all()
    }

    /// Drives `future` while releasing the results of earlier calls as they commit, so that a slow guest does
    /// not delay finished calls. Also returns the number of results released.
    ///
    /// The future stays pinned where the caller put it, because moving it would copy kilobytes.
    pub async fn release_while<T>(&mut self, mut future: Pin<&mut impl Future<Output = T>>) -> (T, usize) {
        let mut released_count = 0;
        loop {
            if self.waiting.is_empty() {
                return (future.await, released_count);
            }
            tokio::select! {
                output = &mut future => return (output, released_count),
                count = self.progress() => released_count += count,
            }
        }
    }

    /// Moves the held results to a new gate. Returns `None` if there are none, or if the shard has
    /// [`GATED_MAX`] uncommitted writes, so that a busy object still gets backpressure.
    pub fn detach(&mut self) -> Option<OutputGate> {
        let uncommitted_count =
            self.waiting.back()?.position.0.saturating_sub(self.committed.as_ref()?.borrow().0);
        (uncommitted_count < GATED_MAX as u64).then(|| OutputGate {
            waiting: std::mem::take(&mut self.waiting),
            committed: self.committed.clone(),
            commit_latency: self.commit_latency.clone(),
        })
    }

    /// Waits until every result has been released or abandoned. Cancel safe.
    pub async fn drain(&mut self) {
        while !self.is_empty() {
            self.progress().await;
        }
    }

    /// Returns whether the gate can hold another result.
    pub fn has_capacity(&self) -> bool {
        self.waiting.len() < GATED_MAX
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Adds a result and releases all that are committed. Returns the number of calls that finished.
    pub fn push(&mut self, gated_reply: GatedReply) -> usize {
        self.waiting.push_back(gated_reply);
        self.release()
    }

    /// Releases all results that are committed, and returns their number.
    pub fn release(&mut self) -> usize {
        let Some(committed) = &mut self.committed else { return self.abandon_all() };
        let commit_position = *committed.borrow_and_update();
        let initial_len = self.waiting.len();
        while let Some(gated) = self.waiting.pop_front_if(|gated| gated.position <= commit_position) {
            let now = Instant::now();
            if let Some(commit_latency) = &self.commit_latency {
                commit_latency.record(now - gated.gated_at, now);
            }
            gated.release(now);
        }
        initial_len - self.waiting.len()
    }

    fn abandon_all(&mut self) -> usize {
        let abandoned_count = self.waiting.len();
        self.waiting.drain(..).for_each(GatedReply::abandon);
        abandoned_count
    }

    /// Waits until more of the log is committed or the epoch ends, and returns the number of calls that
    /// finished. Never completes while the gate is empty.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn progress(&mut self) -> usize {
        if self.waiting.is_empty() {
            return std::future::pending().await;
        }
        let is_open = match &mut self.committed {
            Some(committed) => committed.changed().await.is_ok(),
            None => false,
        };
        if is_open { self.release() } else { self.abandon_all() }
    }
}
