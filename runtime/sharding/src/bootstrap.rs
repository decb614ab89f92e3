//! Lets unjoined machines agree on exactly one new cluster.
//!
//! This is single-decree Paxos. The total number of machines is unknown, so a quorum is a fixed count, the
//! same for promises and acceptances. Any two quorums intersect as long as fewer than twice that many
//! machines start without a cluster. At most one value is then chosen, regardless of crashes and of which
//! machines discover each other first.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::ids::NodeId;

/// Identifies one attempt. Later ballots are greater, and each is unique to its proposer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ballot {
    /// Increases with each attempt.
    pub round: u64,
    /// The proposer.
    pub node: NodeId,
}

/// The acceptor has promised a newer ballot, so this attempt has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StaleBallot {
    /// The highest promised ballot.
    pub promised: Ballot,
}

/// One machine's Paxos acceptor state. It must be durable before the machine replies.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Acceptor<V> {
    promised: Ballot,
    accepted: Option<(Ballot, V)>,
}

impl<V> Default for Acceptor<V> {
    fn default() -> Acceptor<V> {
        Acceptor { promised: Ballot::default(), accepted: None }
    }
}

impl<V: Clone> Acceptor<V> {
    /// Returns the highest promised ballot.
    pub fn promised(&self) -> Ballot {
        self.promised
    }

    /// Promises to reject all earlier ballots, and returns the last accepted value.
    ///
    /// Fails if this ballot or a newer one was already promised, so a proposer that crashed needs a new
    /// ballot.
    pub fn promise(&mut self, ballot: Ballot) -> Result<Option<(Ballot, V)>, StaleBallot> {
        if ballot <= self.promised {
            return Err(StaleBallot { promised: self.promised });
        }
        self.promised = ballot;
        Ok(self.accepted.clone())
    }

    /// Accepts a ballot's value, unless a newer ballot was promised.
    pub fn accept(&mut self, ballot: Ballot, value: V) -> Result<(), StaleBallot> {
        if ballot < self.promised {
            return Err(StaleBallot { promised: self.promised });
        }
        self.promised = ballot;
        self.accepted = Some((ballot, value));
        Ok(())
    }
}

/// The proposer's state for one ballot. It is not persisted: after a crash, a new attempt starts.
#[derive(Clone, Debug)]
pub struct Proposer<V> {
    quorum: usize,
    promised: BTreeMap<NodeId, Option<(Ballot, V)>>,
    accepted: BTreeSet<NodeId>,
}

impl<V: Clone> Proposer<V> {
    pub fn new(quorum: usize) -> Proposer<V> {
        Proposer { quorum, promised: BTreeMap::new(), accepted: BTreeSet::new() }
    }

    /// Records a machine's promise, and the value that it accepted earlier.
    pub fn record_promise(&mut self, from: NodeId, accepted_proposal: Option<(Ballot, V)>) {
        self.promised.insert(from, accepted_proposal);
    }

    /// Returns the value to propose once a quorum has promised: the value accepted in the highest ballot,
    /// because it may have been chosen, or else `own_value`.
    pub fn value(&self, own_value: impl FnOnce() -> V) -> Option<V> {
        if self.promised.len() < self.quorum {
            return None;
        }
        let newest = self.promised.values().flatten().max_by_key(|(ballot, _)| *ballot);
        Some(newest.map_or_else(own_value, |(_, value)| value.clone()))
    }

    /// Records that a machine accepted the value. Returns whether the value is now chosen.
    pub fn record_acceptance(&mut self, from: NodeId) -> bool {
        self.accepted.insert(from);
        self.accepted.len() >= self.quorum
    }
}
