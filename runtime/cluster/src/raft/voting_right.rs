//! Controls whether this node takes part in elections.

use std::sync::atomic::{AtomicBool, Ordering};

/// Whether this node may vote and stand for election.
#[derive(Debug)]
pub struct VotingRight {
    is_granted: AtomicBool,
}

impl VotingRight {
    /// If `is_granted` is false, the node must wait for [`crate::voting::candidacy`] to grant the right.
    pub fn new(is_granted: bool) -> VotingRight {
        VotingRight { is_granted: AtomicBool::new(is_granted) }
    }

    /// Returns whether the node may vote and stand for election.
    pub fn is_held(&self) -> bool {
        self.is_granted.load(Ordering::Acquire)
    }

    pub(crate) fn grant(&self) {
        self.is_granted.store(true, Ordering::Release);
    }
}
