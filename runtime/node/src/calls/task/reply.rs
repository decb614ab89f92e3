//! What a caller hears of a call that has run, by what its guest has answered and what was written.

use std::time::Duration;

use shardloom_protocol::call::{Executed, Given, GuestFailure, GuestReply};
use shardloom_sharding::ids::{Epoch, Position};

use super::{Ended, Job, Outcome, ShardTask, Wrote, deleted, is_deleted};
use crate::cluster::state::NotWritten;
use crate::problem::{Code, Problem};
use crate::view::Workload;

/// How long after the disk of a shard's owner is full a call waits for another owner, where there may be one.
const FULL_MOVE_WAIT: Duration = Duration::from_secs(5);

impl ShardTask {
    /// What comes of a call that has run.
    pub(super) fn ended(
        &self,
        workload: &Workload,
        written: Result<Wrote, NotWritten>,
        answer: Result<Result<GuestReply, GuestFailure>, Problem>,
        (epoch, version): (Epoch, u64),
        upto: Position,
    ) -> Ended {
        let nothing = |outcome, upto| Ended { outcome, wrote: Wrote::Nothing, upto };
        match (written, answer) {
            (Ok(wrote), Ok(answer)) => {
                Ended { outcome: Outcome::Ran { epoch, version, given: Given::Now, answer }, wrote, upto }
            }
            (Ok(wrote), Err(problem)) => Ended { outcome: Outcome::Failed(problem.at(epoch)), wrote, upto },
            (Err(NotWritten::NotServed), _) => nothing(Outcome::NotRun, upto),
            (Err(NotWritten::Deleted), _) => {
                let problem = deleted(&workload.name).executed(Executed::RolledBack);
                nothing(Outcome::Failed(problem.at(epoch)), upto)
            }
            (Err(NotWritten::DiskFull { full_for }), _) if self.is_moving(full_for) => {
                nothing(Outcome::NotRun, upto)
            }
            (Err(error), _) => {
                let (code, executed) = match error {
                    NotWritten::TooLarge(_) => (Code::GuestLimit, Executed::RolledBack),
                    // Nothing is left of it, and its instance goes: as if it had not run, unless it may have
                    // sent something out.
                    NotWritten::DiskFull { .. } if workload.spec.grants.is_empty() => {
                        (Code::DiskFull, Executed::No)
                    }
                    NotWritten::DiskFull { .. } => (Code::DiskFull, Executed::RolledBack),
                    NotWritten::Busy(_) => (Code::Overloaded, Executed::RolledBack),
                    NotWritten::NoReceiver(_) => (Code::ShardFunctionFailed, Executed::RolledBack),
                    _ => (Code::Internal, Executed::RolledBack),
                };
                let problem = Problem::new(code, error.to_string()).executed(executed);
                nothing(Outcome::Failed(problem.at(epoch)), upto)
            }
        }
    }

    /// The outcome of a write that ran no guest. If it is too large, the request is at fault.
    pub(super) fn ended_without_guest(
        &self,
        workload: &Workload,
        written: Result<Wrote, NotWritten>,
        reply: GuestReply,
        at: (Epoch, u64),
        upto: Position,
    ) -> Ended {
        let Err(NotWritten::TooLarge(reason)) = written else {
            return self.ended(workload, written, Ok(Ok(reply)), at, upto);
        };
        let problem = Problem::new(Code::BodyTooLarge, format!("the request cannot be stored: {reason}"));
        Ended { outcome: Outcome::Failed(problem.at(at.0)), wrote: Wrote::Nothing, upto }
    }

    /// Whether the shard is about to go to a node that has room: its caller is better off late than refused.
    fn is_moving(&self, full_for: Duration) -> bool {
        full_for < FULL_MOVE_WAIT && self.context.cluster.view().has_room_elsewhere()
    }

    /// What a call has come to, unless its workload's state was deleted since it was taken: the guest may
    /// have read half of it, and what it has written is where nobody reads.
    pub(super) fn unless_deleted(
        &self,
        job: &Job,
        written: Result<Wrote, NotWritten>,
    ) -> Result<Wrote, NotWritten> {
        if is_deleted(job, &self.context.cluster.view()) { Err(NotWritten::Deleted) } else { written }
    }
}
