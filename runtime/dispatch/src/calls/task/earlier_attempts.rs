//! Determines the outcome of a call that an earlier attempt may have executed.

use shardloom_cluster::shards::state::PriorOutcome;
use shardloom_host::{StateError, StateView};
use shardloom_objects::replies::{IdempotencyStatus, IdempotentCall};
use shardloom_protocol::call::{GuestReply, ReplySource};
use shardloom_sharding::ids::{Epoch, Position};

use crate::calls::outcome::CallOutcome;
use crate::cluster::state::ShardState;
use crate::problem::{Code, Problem};

/// The status of the reply that is logged with a part of a call. No guest can return it.
pub(super) const PARTIAL_STATUS: u16 = 0;

/// Looks up a call by its request ID, and returns `None` if it is new. Otherwise returns its outcome, and the
/// log position that must be committed before the outcome is released.
///
/// Fails if the state cannot be read or the shard is not served here.
pub fn find_outcome(
    state: &ShardState,
    request: u128,
    view: &dyn StateView,
    idempotent: Option<&IdempotentCall>,
    epoch: Epoch,
    version: u64,
) -> Result<Option<(CallOutcome, Position)>, StateError> {
    let ran_outcome =
        |version, given, reply: GuestReply| CallOutcome::Ran { epoch, version, given, answer: Ok(reply) };
    let (gate_position, given, message) = match state.earlier_attempt(request)? {
        PriorOutcome::NotExecuted => return Ok(None),
        PriorOutcome::Replied(gate_position, stored_reply) => match postcard::from_bytes(&stored_reply) {
            Ok(GuestReply { status: PARTIAL_STATUS, .. }) => {
                (gate_position, ReplySource::Now, PARTLY_EXECUTED)
            }
            Ok(reply) => return Ok(Some((ran_outcome(version, ReplySource::Now, reply), gate_position))),
            Err(_) => (gate_position, ReplySource::Now, REPLY_LOST),
        },
        PriorOutcome::Executed(gate_position) => (gate_position, ReplySource::Now, REPLY_LOST),
        // A stored reply may come from another request with the same idempotency key.
        PriorOutcome::Unknown if idempotent.is_some() => {
            (state.last_write_position(), ReplySource::Before, IN_DOUBT_BY_KEY)
        }
        PriorOutcome::Unknown => (state.last_write_position(), ReplySource::Before, IN_DOUBT),
    };
    // With an idempotency key, larger replies are stored, and for longer.
    let idempotency_status =
        idempotent.map_or(Ok(IdempotencyStatus::Unknown), |idempotency| idempotency.look_up(view))?;
    let message = match idempotency_status {
        IdempotencyStatus::Replied(version, Some(reply)) => {
            return Ok(Some((ran_outcome(version, given, reply), gate_position)));
        }
        IdempotencyStatus::Replied(_, None) => REPLY_LOST,
        IdempotencyStatus::Unknown
        | IdempotencyStatus::DifferentCaller
        | IdempotencyStatus::DifferentRequest => message,
    };
    Ok(Some((CallOutcome::Failed(Problem::new(Code::OwnerLost, message).with_epoch(epoch)), gate_position)))
}

/// The clients stop retrying when they find the text before the colon.
const REPLY_LOST: &str = "the call was executed, but its reply is lost: it was too large to store, or \
    newer replies replaced it. Read the state instead of retrying";
const PARTLY_EXECUTED: &str = "the call was interrupted after it had committed a part, so it is not run \
    again, and its outcome is unknown. Check the state before retrying";
const IN_DOUBT: &str = "the call was lost in transit too long ago to determine whether it was executed. \
    Check the state before retrying";
const IN_DOUBT_BY_KEY: &str = "the call was lost in transit too long ago to determine whether it was \
    executed. Retry with the same idempotency key, and it will be executed exactly once";
