//! Quorum sizes, and the choice of the log to recover from.

use crate::ids::{NodeId, Replica, Tail};

use super::rules::{Rule, Rules};

/// Returns how many of `replicas` must store an entry before it is acknowledged: a majority.
pub fn write_quorum(replicas: usize) -> usize {
    replicas / 2 + 1
}

/// Returns how many of `replicas` must seal so that at least one of them has every acknowledged entry:
/// `n - w + 1`.
pub fn seal_quorum(replicas: usize) -> usize {
    if replicas == 0 { 0 } else { replicas - write_quorum(replicas) + 1 }
}

/// A replica's seal at the epoch being recovered, with its tail at that time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Seal {
    pub replica: Replica,
    /// The replica's last entry.
    pub tail: Tail,
}

/// The recovery source, given the seals received so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecoverySource {
    /// Too few replicas in the committed map have sealed.
    NotYet,
    /// There is no log to recover, because the shard has never had an owner.
    Empty,
    /// The log on this disk wins.
    Copy(Replica),
}

/// Chooses the log from which a new owner recovers (rule 11). On a tie, `preferred_node` wins, because it
/// does not have to copy its own log.
pub fn choose_source<R: Rules>(
    rules: R,
    committed: &[Replica],
    seals: &[Seal],
    preferred_node: NodeId,
) -> RecoverySource {
    if committed.is_empty() {
        return RecoverySource::Empty;
    }
    let counts = |seal: &&Seal| {
        let member = if rules.is_enabled(Rule::TailsOfSameDisk) {
            committed.contains(&seal.replica)
        } else {
            committed.iter().any(|replica| replica.node == seal.replica.node)
        };
        member || !rules.is_enabled(Rule::TailsOfCommitted)
    };
    let quorum_size = if rules.is_enabled(Rule::SealQuorum) { seal_quorum(committed.len()) } else { 1 };
    if seals.iter().filter(counts).count() < quorum_size {
        return RecoverySource::NotYet;
    }
    let rank = |seal: &&Seal| {
        let Tail { stamp, position } = seal.tail;
        let is_preferred = seal.replica.node == preferred_node;
        if rules.is_enabled(Rule::StampBeforePosition) {
            (stamp.0, position.0, is_preferred)
        } else {
            (position.0, stamp.0, is_preferred)
        }
    };
    seals
        .iter()
        .filter(counts)
        .max_by_key(rank)
        .map_or(RecoverySource::NotYet, |seal| RecoverySource::Copy(seal.replica))
}

/// Chooses the log for a repair, in which an operator has accepted the loss of the other replicas. All
/// survivors must have sealed, and the newest of their logs wins. Returns `Empty` if there are no survivors.
pub fn choose_survivor(survivors: &[Replica], seals: &[Seal]) -> RecoverySource {
    if survivors.is_empty() {
        return RecoverySource::Empty;
    }
    let seal_of = |survivor: &Replica| seals.iter().find(|seal| seal.replica == *survivor);
    let survivor_seals: Option<Vec<&Seal>> = survivors.iter().map(seal_of).collect();
    let highest = survivor_seals.and_then(|seals| seals.into_iter().max_by_key(|seal| seal.tail));
    highest.map_or(RecoverySource::NotYet, |seal| RecoverySource::Copy(seal.replica))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{DiskId, Epoch, Position};

    #[test]
    fn repair_waits_for_all_survivors() {
        let replica = |node| Replica { node: NodeId(node), disk: DiskId(node) };
        let seal = |node, stamp, position| Seal {
            replica: replica(node),
            tail: Tail { stamp: Epoch(stamp), position: Position(position) },
        };
        let survivors = [replica(1), replica(2)];
        assert_eq!(choose_survivor(&survivors, &[seal(1, 9, 9)]), RecoverySource::NotYet);
        assert_eq!(choose_survivor(&survivors, &[seal(1, 9, 9), seal(3, 99, 9)]), RecoverySource::NotYet);
        let seals = [seal(1, 4, 9), seal(3, 99, 9), seal(2, 5, 3)];
        assert_eq!(choose_survivor(&survivors, &seals), RecoverySource::Copy(replica(2)));
        assert_eq!(choose_survivor(&[], &seals), RecoverySource::Empty);
    }
}
