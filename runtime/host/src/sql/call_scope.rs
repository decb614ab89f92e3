//! The parts of a call that its statements use.

use crate::clock::Clock;
use crate::cpu_time::TimeLimiter;
use crate::limits::Limits;
use crate::transaction_slot::TransactionSlot;

/// The call in which a statement runs.
pub(crate) struct CallScope<'a> {
    pub(crate) key: &'a str,
    pub(crate) is_read_only: bool,
    pub(crate) limits: &'a Limits,
    pub(crate) clock: &'a Clock,
    pub(crate) transaction: &'a TransactionSlot,
    pub(crate) time_limiter: &'a TimeLimiter,
}
