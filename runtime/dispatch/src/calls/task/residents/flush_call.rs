//! The flush: the last call of an instance that is dropped on purpose while it has pending timeouts. The SDK
//! runs those that are due soon, so that a debounced save is not lost.
//!
//! It is a call in the object's queue, and runs on the old instance even if another version is current.
//! The node's `objects::flush` decides when.

use std::time::Duration;

use shardloom_protocol::operation::Operation;
use shardloom_protocol::timers::TimerAction;

/// The time limit of one flush. The object's calls wait meanwhile, and their default timeout is 10 s.
pub const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// The flush is an internal timer without a row.
pub const FLUSH_TIMER: &str = "\x07";

/// Returns whether a call is a flush.
pub fn is_flush(operation: &Operation) -> bool {
    matches!(operation, Operation::Timer(command) if command.name == FLUSH_TIMER && command.act == TimerAction::Fire)
}

/// Returns whether a flush precedes a call, because it changes part of the object without the guest. The
/// other edits replace the whole object, and discard its timeouts.
pub fn precedes(operation: &Operation) -> bool {
    operation.is_edit() && matches!(operation, Operation::EditRows(_) | Operation::Sql(_))
}
