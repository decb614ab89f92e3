//! The effect of a call on a resident instance's memory, which decides whether the instance is kept.

use shardloom_host::{CallError, CallOutput, HandlerInstance};
use shardloom_objects::erasure;

use crate::calls::{failure_codes, outcome};

/// The reply header with which a resident instance reports that it has timeouts.
const TIMEOUTS_HEADER: &str = "shardloom-timeouts";

/// Whether an instance has timeouts, and so may have changes that it has acknowledged but not saved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Timeouts {
    None,
    Pending,
    /// Pending, and the guest wants its memory restored after a call that does not commit.
    Checkpointed,
}

/// The outcome of an instance's last call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LastCall {
    /// The memory agrees with the state once the call's writes are logged.
    Completed(Timeouts),
    /// The call was rejected without a change to the object's memory.
    Rejected,
    /// The memory may have changes whose writes were rolled back.
    Failed,
    /// The guest has discarded some of its writes, and may have made others.
    Discarded,
    /// The guest has erased its object.
    Erased,
}

impl LastCall {
    /// Classifies the output of a resident instance, and removes the header that is meant for the node.
    pub fn take_from(output: &mut CallOutput, instance: &HandlerInstance, has_codes: bool) -> LastCall {
        let reply = match &mut output.result {
            Ok(reply) => reply,
            Err(CallError::Failure(failure))
                if has_codes
                    && !instance.has_discarded()
                    && failure_codes::decode(outcome::to_guest_failure(failure.clone()))
                        .precedes_method() =>
            {
                return LastCall::Rejected;
            }
            Err(_) => return LastCall::Failed,
        };
        let timeouts = match reply.headers.extract_if(.., |(name, _)| name == TIMEOUTS_HEADER).last() {
            None => Timeouts::None,
            Some((_, value)) if value == "checkpoint" => Timeouts::Checkpointed,
            Some(_) => Timeouts::Pending,
        };
        if erasure::requested_key(&output.writes).is_some() {
            LastCall::Erased
        } else if instance.has_discarded() {
            LastCall::Discarded
        } else {
            LastCall::Completed(timeouts)
        }
    }

    pub fn leaves_timeouts(self) -> bool {
        matches!(self, LastCall::Completed(Timeouts::Pending | Timeouts::Checkpointed))
    }
}
