//! Derives a call's outcome from its guest's result and the result of its write.

use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use shardloom_host::StateError;
use shardloom_protocol::call::{Executed, GuestReply, ReplySource};
use shardloom_sharding::ids::Position;

use super::call::CallContext;
use super::gate::LogEffect;
use super::warm_instance::GuestResult;
use crate::calls::outcome::CallOutcome;
use crate::cluster::state::ShardWriteError;
use crate::problem::{Code, Problem};
use crate::view::View;

/// How long after the owner's disk fills up calls wait for the shard to move, if another node has space.
const FULL_MOVE_WAIT: Duration = Duration::from_secs(5);

/// The result of a call before it passes the output gate.
pub(super) struct CallCompletion {
    pub(super) outcome: CallOutcome,
    pub(super) log_effect: LogEffect,
    /// The log position that must be committed before the outcome is released.
    pub(super) upto: Position,
}

impl CallCompletion {
    /// Creates the completion of a call that wrote nothing.
    pub(super) fn without_writes(outcome: CallOutcome, gate_position: Position) -> CallCompletion {
        CallCompletion { outcome, log_effect: LogEffect::Unchanged, upto: gate_position }
    }

    /// Converts an internal error without writes into a retry, after a read has found damaged state. The
    /// router retries until the state is repaired, the shard has moved, or the deadline has passed.
    pub(super) fn retry_after_damage(&mut self) {
        let is_internal =
            matches!(&self.outcome, CallOutcome::Failed(problem) if problem.code == Code::Internal);
        if is_internal && self.log_effect == LogEffect::Unchanged {
            self.outcome = CallOutcome::Aborted;
        }
    }
}

impl CallContext<'_> {
    /// Completes a call that has run. Its outcome waits for everything that the shard has logged so far.
    pub(super) fn complete(
        &self,
        write_result: Result<LogEffect, ShardWriteError>,
        guest_result: GuestResult,
    ) -> CallCompletion {
        let (workload, epoch, gate_position) =
            (self.workload, self.epoch(), self.handle.state.last_write_position());
        let (version, without_writes) = (workload.version, CallCompletion::without_writes);
        match (write_result, guest_result) {
            (Ok(log_effect), Ok(guest_result)) => CallCompletion {
                outcome: CallOutcome::Ran { epoch, version, given: ReplySource::Now, answer: guest_result },
                log_effect,
                upto: gate_position,
            },
            (Ok(log_effect), Err(problem)) => CallCompletion {
                outcome: CallOutcome::Failed(problem.with_epoch(epoch)),
                log_effect,
                upto: gate_position,
            },
            (Err(ShardWriteError::NotServed), _) => without_writes(CallOutcome::NotRun, gate_position),
            (Err(ShardWriteError::Deleted), _) => {
                let view = self.services.cluster.view();
                // After a restore, the call is retryable unless it could send external requests.
                let is_retryable = view.is_state_restored(&workload.name) && workload.spec.grants.is_empty();
                let executed = if is_retryable { Executed::No } else { Executed::RolledBack };
                let problem = state_deleted_problem(&view, &workload.name).executed(executed);
                without_writes(CallOutcome::Failed(problem.with_epoch(epoch)), gate_position)
            }
            (Err(ShardWriteError::DiskFull { full_for }), _) if self.is_moving(full_for) => {
                without_writes(CallOutcome::NotRun, gate_position)
            }
            (Err(error), _) => {
                let (code, executed) = match error {
                    ShardWriteError::TooLarge(_) => (Code::GuestLimit, Executed::RolledBack),
                    ShardWriteError::ReadOnly(_) | ShardWriteError::FencedAfterRequest => {
                        (Code::Failed, Executed::RolledBack)
                    }
                    // Nothing was stored and the instance is dropped, so the call had no effect unless it
                    // could send external requests.
                    ShardWriteError::DiskFull { .. } if workload.spec.grants.is_empty() => {
                        (Code::DiskFull, Executed::No)
                    }
                    ShardWriteError::DiskFull { .. } => (Code::DiskFull, Executed::RolledBack),
                    ShardWriteError::Busy(_) => (Code::Overloaded, Executed::RolledBack),
                    ShardWriteError::Fenced if self.call.is_enqueue => (Code::Fenced, Executed::No),
                    ShardWriteError::Fenced => (Code::Fenced, Executed::RolledBack),
                    ShardWriteError::Restoring => (Code::ShardUnavailable, Executed::No),
                    ShardWriteError::NoReceiver(_) => (Code::ShardFunctionFailed, Executed::RolledBack),
                    _ => (Code::Internal, Executed::RolledBack),
                };
                let problem = Problem::new(code, error.to_string()).executed(executed);
                without_writes(CallOutcome::Failed(problem.with_epoch(epoch)), gate_position)
            }
        }
    }

    /// Completes a write that ran no guest. If the write is too large, the request is at fault.
    pub(super) fn complete_without_guest(
        &self,
        write_result: Result<LogEffect, ShardWriteError>,
        reply: GuestReply,
    ) -> CallCompletion {
        match write_result {
            Err(ShardWriteError::TooLarge(reason)) => {
                self.fail(Problem::new(Code::BodyTooLarge, format!("the request cannot be stored: {reason}")))
            }
            write_result => self.complete(write_result, Ok(Ok(reply))),
        }
    }

    /// Completes an operator's read.
    pub(super) fn complete_with_value(&self, value: &impl Serialize) -> CallCompletion {
        match encoded_reply(value) {
            Ok(reply) => self.complete(self.check_not_deleted(Ok(LogEffect::Unchanged)), Ok(Ok(reply))),
            Err(error) => self.read_failure(error),
        }
    }

    /// Fails a call that wrote nothing. The failure may depend on the state, so it waits for the commit.
    pub(super) fn fail(&self, problem: Problem) -> CallCompletion {
        CallCompletion { upto: self.handle.state.last_write_position(), ..self.reject(problem) }
    }

    /// Fails a call for a reason that does not depend on the state, without waiting for the commit.
    pub(super) fn reject(&self, problem: Problem) -> CallCompletion {
        CallCompletion::without_writes(CallOutcome::Failed(problem.with_epoch(self.epoch())), Position(0))
    }

    /// Fails a call whose state could not be read.
    pub(super) fn read_failure(&self, error: StateError) -> CallCompletion {
        self.fail(Problem::new(Code::Internal, error.to_string()).executed(Executed::No))
    }

    /// Returns whether the shard is about to move to a node with free space. A late reply is better than a
    /// rejection.
    fn is_moving(&self, full_for: Duration) -> bool {
        full_for < FULL_MOVE_WAIT && self.services.cluster.view().has_space_elsewhere()
    }

    /// Returns `write_result`, or an error if the workload's state was deleted after the call was received.
    /// The guest may then have read partial state, and its writes are unreachable.
    pub(super) fn check_not_deleted(
        &self,
        write_result: Result<LogEffect, ShardWriteError>,
    ) -> Result<LogEffect, ShardWriteError> {
        let view = self.services.cluster.view();
        if self.call.is_deleted(&view) {
            Err(ShardWriteError::Deleted)
        } else if write_result == Ok(LogEffect::Unchanged)
            && view.is_relocated_since(&self.workload.name, self.workload.activation)
        {
            // The rows that the call has read may have been removed. One that has written was copied.
            Err(ShardWriteError::NotServed)
        } else {
            write_result
        }
    }
}

/// Returns the error for a call whose state is gone, even if the name was deployed again. The call may be
/// retried if a restore has replaced that state.
pub fn state_deleted_problem(view: &View, name: &str) -> Problem {
    if view.is_state_restored(name) {
        let detail = format!("{name} was restored or converted while the call was in flight: retry the call");
        return Problem::new(Code::ShardUnavailable, detail);
    }
    let detail = format!("the state of {name} was deleted while the call was in flight");
    Problem::new(Code::UnknownWorkload, detail)
}

/// Returns the reply for a call that ran no guest.
pub(super) fn empty_reply() -> GuestReply {
    GuestReply { status: 200, headers: Vec::new(), body: Bytes::new() }
}

/// Returns a reply whose body is encoded with postcard.
pub(super) fn encoded_reply(value: &impl Serialize) -> Result<GuestReply, StateError> {
    let body = postcard::to_vec(value).map_err(|error| StateError::new(error.to_string()))?;
    Ok(GuestReply { body: body.into(), ..empty_reply() })
}
