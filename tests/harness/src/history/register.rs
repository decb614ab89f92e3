//! The model of a register with compare-and-set. The guest `kv` has one per key.

use super::model::Model;

/// An optional value. Every write uses a unique value, so a read identifies the write that it saw.
#[derive(Debug)]
pub struct Register;

/// An operation on a register.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegisterCall {
    Get,
    Put(u64),
    Delete,
    /// Stores the second value if the register holds the first.
    Cas(Option<u64>, u64),
}

/// The result of an operation on a register.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegisterAnswer {
    Value(Option<u64>),
    /// The write succeeded.
    Done,
    /// The current value differs from the expected one.
    Conflict,
}

impl Model for Register {
    type State = Option<u64>;
    type Call = RegisterCall;
    type Answer = RegisterAnswer;

    fn is_read(call: &RegisterCall) -> bool {
        *call == RegisterCall::Get
    }

    fn may_reach(_: &Option<u64>, _: &RegisterAnswer) -> bool {
        true
    }

    fn apply(state: &Option<u64>, call: &RegisterCall) -> (Option<u64>, RegisterAnswer) {
        match *call {
            RegisterCall::Get => (*state, RegisterAnswer::Value(*state)),
            RegisterCall::Put(value) => (Some(value), RegisterAnswer::Done),
            RegisterCall::Delete => (None, RegisterAnswer::Done),
            RegisterCall::Cas(expected, value) if expected == *state => (Some(value), RegisterAnswer::Done),
            RegisterCall::Cas(..) => (*state, RegisterAnswer::Conflict),
        }
    }
}
