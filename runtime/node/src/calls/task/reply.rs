//! Derives a call's outcome from its guest's result and the result of its write.

use std::time::Duration;

use shardloom_protocol::call::{Executed, GuestFailure, GuestReply, ReplySource};
use shardloom_sharding::ids::{Epoch, Position};

use super::{
    CallCompletion, CallOutcome, LogEffect, QueuedCall, ShardTask, is_deleted, state_deleted_problem,
};
use crate::cluster::state::ShardWriteError;
use crate::problem::{Code, Problem};
use crate::view::Workload;

/// How long after the owner's disk fills up calls wait for the shard to move, if another node has space.
const FULL_MOVE_WAIT: Duration = Duration::from_secs(5);

impl ShardTask {
    /// Builds the completion of a call that has run.
    pub(super) fn complete(
        &self,
        workload: &Workload,
        written: Result<LogEffect, ShardWriteError>,
        answer: Result<Result<GuestReply, GuestFailure>, Problem>,
        (epoch, version): (Epoch, u64),
        upto: Position,
    ) -> CallCompletion {
        let nothing = |outcome, upto| CallCompletion { outcome, wrote: LogEffect::Unchanged, upto };
        match (written, answer) {
            (Ok(wrote), Ok(answer)) => CallCompletion {
                outcome: CallOutcome::Ran { epoch, version, given: ReplySource::Now, answer },
                wrote,
                upto,
            },
            (Ok(wrote), Err(problem)) => {
                CallCompletion { outcome: CallOutcome::Failed(problem.with_epoch(epoch)), wrote, upto }
            }
            (Err(ShardWriteError::NotServed), _) => nothing(CallOutcome::NotRun, upto),
            (Err(ShardWriteError::Deleted), _) => {
                let problem = state_deleted_problem(&workload.name).executed(Executed::RolledBack);
                nothing(CallOutcome::Failed(problem.with_epoch(epoch)), upto)
            }
            (Err(ShardWriteError::DiskFull { full_for }), _) if self.is_moving(full_for) => {
                nothing(CallOutcome::NotRun, upto)
            }
            (Err(error), _) => {
                let (code, executed) = match error {
                    ShardWriteError::TooLarge(_) => (Code::GuestLimit, Executed::RolledBack),
                    // Nothing was stored and the instance is dropped, so the call had no effect unless it
                    // could send external requests.
                    ShardWriteError::DiskFull { .. } if workload.spec.grants.is_empty() => {
                        (Code::DiskFull, Executed::No)
                    }
                    ShardWriteError::DiskFull { .. } => (Code::DiskFull, Executed::RolledBack),
                    ShardWriteError::Busy(_) => (Code::Overloaded, Executed::RolledBack),
                    ShardWriteError::NoReceiver(_) => (Code::ShardFunctionFailed, Executed::RolledBack),
                    _ => (Code::Internal, Executed::RolledBack),
                };
                let problem = Problem::new(code, error.to_string()).executed(executed);
                nothing(CallOutcome::Failed(problem.with_epoch(epoch)), upto)
            }
        }
    }

    /// Builds the completion of a write that ran no guest. If the write is too large, the request is at
    /// fault.
    pub(super) fn complete_without_guest(
        &self,
        workload: &Workload,
        written: Result<LogEffect, ShardWriteError>,
        reply: GuestReply,
        at: (Epoch, u64),
        upto: Position,
    ) -> CallCompletion {
        let Err(ShardWriteError::TooLarge(reason)) = written else {
            return self.complete(workload, written, Ok(Ok(reply)), at, upto);
        };
        let problem = Problem::new(Code::BodyTooLarge, format!("the request cannot be stored: {reason}"));
        CallCompletion {
            outcome: CallOutcome::Failed(problem.with_epoch(at.0)),
            wrote: LogEffect::Unchanged,
            upto,
        }
    }

    /// Returns whether the shard is about to move to a node with free space. A late reply is better than a
    /// rejection.
    fn is_moving(&self, full_for: Duration) -> bool {
        full_for < FULL_MOVE_WAIT && self.context.cluster.view().has_space_elsewhere()
    }

    /// Returns `written`, or an error if the workload's state was deleted after the call was received. The
    /// guest may then have read partial state, and its writes are unreachable.
    pub(super) fn check_not_deleted(
        &self,
        call: &QueuedCall,
        written: Result<LogEffect, ShardWriteError>,
    ) -> Result<LogEffect, ShardWriteError> {
        if is_deleted(call, &self.context.cluster.view()) { Err(ShardWriteError::Deleted) } else { written }
    }
}
