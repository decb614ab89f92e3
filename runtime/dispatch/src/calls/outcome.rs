//! The outcomes of a call on the owner, and their conversion to results for the caller.

use std::time::Duration;

use bytes::Bytes;
use shardloom_api::problem::RejectionReason;
use shardloom_cluster::shards::state::limits::REPLY_STORED_BYTES_MAX;
use shardloom_host::{BODY_BUFFER_BYTES_MAX, CallError, Failure, InstantiateError, LimitHit, Reply};
use shardloom_objects::replies::IdempotencyStatus;
use shardloom_protocol::call::{CallReply, Executed, GuestFailure, GuestReply, ReplySource};
use shardloom_protocol::{envelope, trailers};
use shardloom_sharding::ids::{Epoch, NodeId, ShardId};

use crate::problem::{Code, Problem};
use crate::telemetry::workload_metrics::STATUS_5XX;

const MEMORY_LIMIT: &str = "guests_memory_bytes_max";

/// A guest's response, and where it was produced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallResponse {
    pub location: CallLocation,
    pub result: Result<GuestReply, GuestFailure>,
}

/// Where a call ran.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CallLocation {
    pub node: NodeId,
    pub shard: ShardId,
    /// The epoch in which the node served the shard.
    pub epoch: Epoch,
    /// The workload version that ran.
    pub version: u64,
    /// Whether the guest ran for this request, or a stored reply was replayed.
    pub reply_source: ReplySource,
}

/// The outcome of a call in a shard task.
#[derive(Debug)]
pub enum CallOutcome {
    /// The guest replied.
    Ran {
        epoch: Epoch,
        version: u64,
        /// Whether the guest ran for this request, or a stored reply was replayed.
        given: ReplySource,
        answer: Result<GuestReply, GuestFailure>,
    },
    /// The call did not run, because the node no longer serves the shard. It must be routed again.
    NotRun,
    /// The call started, but was aborted and its writes were discarded. It must be routed again.
    Aborted,
    /// The call ran, but the node lost the shard before its writes committed. The next owner's log has the
    /// outcome (rule 26).
    Lost,
    /// The call ended without a reply from the guest.
    Failed(Problem),
}

/// The outcome name for a message or timer whose component returned a status from 400 to 499.
pub const STATUS_4XX: &str = "status-4xx";

/// Returns the outcome name for a failed HTTP response. A gRPC response reports its failure in the trailers.
pub fn status_outcome(status: u16) -> &'static str {
    if (400..500).contains(&status) { STATUS_4XX } else { STATUS_5XX }
}

/// Returns the error code for a guest's failure.
pub fn failure_code(failure: &GuestFailure) -> Code {
    match failure {
        GuestFailure::Invalid(_) | GuestFailure::UnknownMethod(_) => Code::Invalid,
        GuestFailure::NotFound(_) => Code::NotFound,
        GuestFailure::Conflict(_) => Code::Conflict,
        GuestFailure::Failed(_) | GuestFailure::Denied(_) => Code::Failed,
    }
}

/// Returns the outcome name for a guest's failure. A denied caller is no fault of the handler.
pub fn failure_outcome(failure: &GuestFailure) -> &'static str {
    if failure.is_denial() { Code::Forbidden.name() } else { failure_code(failure).name() }
}

pub fn to_guest_failure(failure: Failure) -> GuestFailure {
    match failure {
        Failure::Invalid(text) => GuestFailure::Invalid(text),
        Failure::NotFound(text) => GuestFailure::NotFound(text),
        Failure::Conflict(text) => GuestFailure::Conflict(text),
        Failure::Failed(text) => GuestFailure::Failed(text),
    }
}

/// Converts a guest's failure to an error for the caller.
pub fn failure_problem(failure: GuestFailure) -> Problem {
    let code = failure_code(&failure);
    let (reason, detail) = match failure {
        GuestFailure::Invalid(detail)
        | GuestFailure::NotFound(detail)
        | GuestFailure::Conflict(detail)
        | GuestFailure::Failed(detail) => (None, detail),
        GuestFailure::Denied(detail) => (Some(RejectionReason::Denied), detail),
        GuestFailure::UnknownMethod(detail) => (Some(RejectionReason::UnknownMethod), detail),
    };
    Problem { reason, ..Problem::new(code, detail) }
}

/// Converts a timeout that was caused by the caller's deadline, not by the guest's own time limit.
pub fn to_deadline_exceeded(problem: Problem) -> Problem {
    Problem::new(Code::DeadlineExceeded, problem.detail).executed(Executed::RolledBack)
}

/// The kind of caller that waited for a guest, which determines the advice after a timeout.
#[derive(Debug, Clone, Copy)]
pub enum Waiter {
    Query,
    /// A client that waited for a buffered HTTP response.
    HttpClient,
    Other,
}

/// The advice for a call that ran out of time.
const TIMEOUT_ADVICE: &str =
    "To allow more time, deploy with --timeout (`timeout` in shardloom.toml), up to 15m";

/// Names the limit in the error of a guest that was stopped after `duration`.
pub fn explain_timeout(mut problem: Problem, duration: Duration, waiter: Waiter) -> Problem {
    let advice = match waiter {
        Waiter::Query => "A query blocks its object's writes, so do the waiting in a call".to_owned(),
        Waiter::HttpClient => format!(
            "{TIMEOUT_ADVICE}. The response is buffered: an endless one needs --stream, and one over {} MiB must \
             be returned before the rest of its body is written",
            BODY_BUFFER_BYTES_MAX >> 20
        ),
        Waiter::Other => TIMEOUT_ADVICE.to_owned(),
    };
    problem.detail.push_str(&format!(" after {:.1} s. {advice}", duration.as_secs_f64()));
    problem
}

/// Separates the guest's own reply or failure from errors that the host raised.
pub fn classify(result: Result<Reply, CallError>) -> Result<Result<GuestReply, GuestFailure>, Problem> {
    match result {
        Ok(reply) => {
            let Reply { status, mut headers, body, trailers } = reply;
            trailers::append_trailers(&mut headers, trailers);
            Ok(Ok(GuestReply { status, headers, body: Bytes::from(body) }))
        }
        Err(CallError::Failure(failure)) => Ok(Err(to_guest_failure(failure))),
        Err(error) => Err(match &error {
            CallError::Limit(LimitHit::TotalMemory(_)) => {
                let problem = Problem::new(Code::Overloaded, error.to_string());
                Problem { limit: Some(MEMORY_LIMIT), ..problem }.executed(Executed::RolledBack)
            }
            CallError::Limit(_) => Problem::new(Code::GuestLimit, error.to_string()),
            CallError::Timeout(_) => Problem::new(Code::GuestTimeout, error.to_string()),
            CallError::NoResponse(_) => Problem::new(Code::NoResponse, error.to_string()),
            CallError::Dead => Problem::new(Code::Internal, error.to_string()).executed(Executed::No),
            // The instance is dead, and all of the call's effects are discarded with it.
            CallError::Host(_) => {
                Problem::new(Code::Internal, error.to_string()).executed(Executed::RolledBack)
            }
            CallError::Trap(_) | CallError::Failure(_) => Problem::new(Code::GuestTrap, error.to_string()),
        }),
    }
}

/// Converts a failure to create an instance to an error for the caller.
pub fn instantiate_problem(error: &InstantiateError) -> Problem {
    let code = match error {
        InstantiateError::Limit(LimitHit::TotalMemory(_)) => Code::Overloaded,
        InstantiateError::Limit(_) => Code::GuestLimit,
        InstantiateError::Trap(_) => Code::GuestTrap,
        InstantiateError::Timeout(_) => Code::GuestTimeout,
        InstantiateError::Host(_) => Code::Internal,
    };
    // Its start code may have run, but the call has not.
    let limit = (code == Code::Overloaded).then_some(MEMORY_LIMIT);
    Problem { limit, ..Problem::new(code, error.to_string()) }.executed(Executed::No)
}

/// Encodes a reply for the log, so that it can be replayed if the first response is lost. Returns no bytes if
/// the reply is too large.
pub fn encode_for_log(reply: &GuestReply) -> Bytes {
    if reply.body.len() > REPLY_STORED_BYTES_MAX {
        return Bytes::new();
    }
    envelope::encode_after(&[], reply).unwrap_or_default()
}

/// Returns the outcome for a call whose idempotency key was already used, or `None` if the key is new.
pub fn replay(status: IdempotencyStatus, epoch: Epoch) -> Option<CallOutcome> {
    match status {
        IdempotencyStatus::Unknown => None,
        IdempotencyStatus::Replied(version, Some(reply)) => {
            Some(CallOutcome::Ran { epoch, version, given: ReplySource::Before, answer: Ok(reply) })
        }
        IdempotencyStatus::Replied(_, None) => {
            // The clients stop retrying when they find the text before the colon.
            let message = "this call was already executed, but its reply is no longer stored: it was too large, \
                 newer replies replaced it, the object was erased, or a reshard could not tell where it belongs";
            Some(CallOutcome::Failed(Problem::new(Code::OwnerLost, message).with_epoch(epoch)))
        }
        IdempotencyStatus::DifferentCaller => {
            let message = "this idempotency key was used with a different `authorization`, `cookie` or `x-api-key`, \
                 and the reply belongs to that caller. If that was you with older credentials, the call was \
                 executed: read its result instead of resending it";
            // The node cannot tell another caller from the same caller with new credentials.
            let problem = Problem::new(Code::KeyReused, message).executed(Executed::Unknown);
            Some(CallOutcome::Failed(problem.with_epoch(epoch)))
        }
        IdempotencyStatus::DifferentRequest => {
            let mismatch_message =
                "this idempotency key was used for a different request: use a new key for each request";
            Some(CallOutcome::Failed(Problem::new(Code::KeyReused, mismatch_message).with_epoch(epoch)))
        }
    }
}

/// Converts a result to the reply for a peer.
pub fn to_wire(result: Result<CallResponse, Problem>) -> CallReply {
    match result {
        Ok(CallResponse { location, result: answer }) => {
            let CallLocation { epoch, version, reply_source: given, .. } = location;
            CallReply::Ran { epoch, version, given, answer }
        }
        Err(Problem {
            code: Code::TooManyCalls, detail, epoch, retry_after_s: Some(retry_after_s), ..
        }) => CallReply::Bounded { detail, retry_after_s, epoch },
        Err(problem) => CallReply::Failed {
            code: problem.code.name().to_owned(),
            detail: problem.detail,
            executed: problem.executed,
            epoch: problem.epoch,
        },
    }
}
