//! Machines that start simultaneously bootstrap exactly one cluster on every schedule, regardless of crashes,
//! lost messages and the order in which they discover each other.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use shardloom_sharding::bootstrap::{Acceptor, Ballot, Proposer};
use shardloom_sharding::ids::NodeId;

/// The part of the consensus protocol that is disabled.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Omission {
    Nothing,
    /// A machine forgets its promises when it crashes.
    Durability,
    /// A proposer ignores previously accepted values.
    EarlierValues,
    /// The quorum is one machine too small.
    Quorum,
}

/// A cluster, identified by the ballot that proposed it.
type Value = Ballot;

/// A ballot, the node that promised it, and the value that the node had accepted before.
type Promise = (Ballot, NodeId, Option<(Ballot, Value)>);

/// A state of the search. Messages are never removed, so each may be delayed, duplicated or lost.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct PaxosState {
    machines: Vec<Acceptor<Value>>,
    promises: BTreeSet<Promise>,
    proposed: BTreeMap<Ballot, Value>,
    accepted: BTreeSet<(Ballot, NodeId)>,
}

struct PaxosSearch {
    machines: u64,
    quorum: usize,
    /// The number of ballots per machine.
    rounds: u64,
    omission: Omission,
}

impl PaxosSearch {
    fn ballots(&self) -> impl Iterator<Item = Ballot> {
        let machines = self.machines;
        (1..=self.rounds)
            .flat_map(move |round| (0..machines).map(move |id| Ballot { round, node: NodeId(id) }))
    }

    fn needed(&self) -> usize {
        self.quorum - usize::from(self.omission == Omission::Quorum)
    }

    /// Returns the values that a proposer may propose, depending on which promises it receives.
    fn values(&self, state: &PaxosState, ballot: Ballot) -> BTreeSet<Value> {
        let promises: Vec<_> =
            state.promises.iter().filter(|(message_ballot, ..)| *message_ballot == ballot).collect();
        let mut values = BTreeSet::new();
        for chosen in 0_u32..1 << promises.len() {
            if chosen.count_ones() as usize != self.needed() {
                continue;
            }
            let mut proposal = Proposer::new(self.needed());
            for (index, (_, from, earlier)) in promises.iter().enumerate() {
                if chosen & 1 << index != 0 {
                    let earlier = earlier.filter(|_| self.omission != Omission::EarlierValues);
                    proposal.record_promise(*from, earlier);
                }
            }
            values.extend(proposal.value(|| ballot));
        }
        values
    }

    fn successors(&self, state: &PaxosState) -> Vec<PaxosState> {
        let mut next = Vec::new();
        for id in 0..self.machines {
            let (index, node) = (id as usize, NodeId(id));
            for ballot in self.ballots() {
                // A proposer promises its own ballot first, so that it never reuses a ballot.
                let has_started = state
                    .promises
                    .iter()
                    .any(|(message_ballot, from, _)| *message_ballot == ballot && *from == ballot.node);
                let mut next_state = state.clone();
                if (has_started || ballot.node == node)
                    && let Ok(earlier) = next_state.machines[index].promise(ballot)
                {
                    next_state.promises.insert((ballot, node, earlier));
                    next.push(next_state);
                }
                let mut next_state = state.clone();
                if let Some(value) = state.proposed.get(&ballot)
                    && next_state.machines[index].accept(ballot, *value).is_ok()
                {
                    next_state.accepted.insert((ballot, node));
                    next.push(next_state);
                }
            }
            if self.omission == Omission::Durability {
                let mut next_state = state.clone();
                next_state.machines[index] = Acceptor::default();
                next.push(next_state);
            }
        }
        for ballot in self.ballots().filter(|ballot| !state.proposed.contains_key(ballot)) {
            for value in self.values(state, ballot) {
                let mut next_state = state.clone();
                next_state.proposed.insert(ballot, value);
                next.push(next_state);
            }
        }
        next
    }

    fn clusters(&self, state: &PaxosState) -> BTreeSet<Value> {
        let count = |ballot: Ballot| {
            state.accepted.iter().filter(|(message_ballot, _)| *message_ballot == ballot).count()
        };
        let chosen_proposals = state.proposed.iter().filter(|(ballot, _)| count(**ballot) >= self.needed());
        chosen_proposals.map(|(_, value)| *value).collect()
    }

    /// Returns the maximum number of clusters formed on any schedule, and the number of states.
    fn run(&self) -> (usize, usize) {
        let first = PaxosState {
            machines: vec![Acceptor::default(); self.machines as usize],
            promises: BTreeSet::new(),
            proposed: BTreeMap::new(),
            accepted: BTreeSet::new(),
        };
        let (mut seen, mut queue) = (BTreeSet::from([first.clone()]), VecDeque::from([first]));
        let mut clusters_max = 0;
        while let Some(state) = queue.pop_front() {
            clusters_max = clusters_max.max(self.clusters(&state).len());
            if clusters_max > 1 {
                break;
            }
            queue.extend(self.successors(&state).into_iter().filter(|next| seen.insert(next.clone())));
        }
        (clusters_max, seen.len())
    }
}

#[test]
fn simultaneous_bootstrap_forms_one_cluster() {
    let cases = [(1, 1, 3), (2, 2, 2), (3, 2, 1)];
    for (machines, quorum, rounds) in cases {
        let (clusters, states) = PaxosSearch { machines, quorum, rounds, omission: Omission::Nothing }.run();
        println!("{machines} machines, {quorum} of them needed, {rounds} attempts each: {states} states");
        assert_eq!(clusters, 1);
    }
}

#[test]
fn weakened_consensus_forms_two_clusters() {
    for omission in [Omission::Durability, Omission::EarlierValues, Omission::Quorum] {
        assert_eq!(PaxosSearch { machines: 3, quorum: 2, rounds: 1, omission }.run().0, 2);
    }
}

#[test]
fn doubling_expected_machines_can_split() {
    assert_eq!(PaxosSearch { machines: 4, quorum: 2, rounds: 1, omission: Omission::Nothing }.run().0, 2);
}
