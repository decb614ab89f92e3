//! The model of a counter. The guest `counter` has one per key.

use super::model::Model;

/// A counter that only increases. All retries of an addition under one idempotency key count as one
/// operation.
#[derive(Debug)]
pub struct Counter;

/// An operation on a counter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CounterCall {
    Get,
    Add(u64),
}

/// The counter's value after the call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Total(pub u64);

impl Model for Counter {
    type State = u64;
    type Call = CounterCall;
    type Answer = Total;

    fn is_read(call: &CounterCall) -> bool {
        *call == CounterCall::Get
    }

    fn may_reach(state: &u64, total: &Total) -> bool {
        total.0 >= *state
    }

    fn apply(state: &u64, call: &CounterCall) -> (u64, Total) {
        let total = match *call {
            CounterCall::Get => *state,
            CounterCall::Add(amount) => state + amount,
        };
        (total, Total(total))
    }
}
