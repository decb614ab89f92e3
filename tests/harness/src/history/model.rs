//! The sequential specification of an object, and an operation as seen by a client.

use std::fmt::Debug;
use std::hash::Hash;

/// The sequential specification of an object: the effect and the answer of each call.
pub trait Model: Debug {
    /// The object's state. The default value is the initial state.
    type State: Clone + Debug + Default + Eq + Hash;
    /// A client's request.
    type Call: Clone + Debug;
    /// The result of a call.
    type Answer: Clone + Debug + PartialEq;

    /// Returns whether a call is read-only.
    fn is_read(call: &Self::Call) -> bool;

    /// Returns whether `answer` is possible at some point after `state`, or `true` if unknown. Used to prune
    /// the search.
    fn may_reach(state: &Self::State, answer: &Self::Answer) -> bool;

    /// Executes a call, and returns the new state and the answer.
    fn apply(state: &Self::State, call: &Self::Call) -> (Self::State, Self::Answer);
}

/// One operation. Times are nanoseconds on one monotonic clock.
#[derive(Debug)]
pub struct Operation<M: Model> {
    pub client: usize,
    /// The invocation time.
    pub invoked: u64,
    pub call: M::Call,
    /// The completion time and the answer. `None` means that the operation is pending: it may take effect at
    /// any time after its invocation, or never. An operation that is known not to have executed must be left
    /// out of the history.
    pub end: Option<(u64, M::Answer)>,
    /// When a node answered a pending operation with `executed: unknown`. No attempt may start after this
    /// time. Only [`linearize_strict`](super::linearize_strict) enforces it.
    pub cutoff: Option<u64>,
}

impl<M: Model> Clone for Operation<M> {
    fn clone(&self) -> Self {
        Self { call: self.call.clone(), end: self.end.clone(), ..*self }
    }
}
