//! Model check of voter selection. It explores every order of operator actions on small clusters. It checks
//! that every node that keeps running finds either a live majority of the voters, or three voters of which
//! enough can be restarted.

use std::collections::{BTreeSet, HashMap, VecDeque};

use shardloom_sharding::ids::NodeId;

use super::{GroupView, MembershipStep, NodeHealth, NodeLifecycle, PeerView, Successor, is_majority};

/// A node's membership according to the control log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum ModelMembership {
    Unknown,
    Active,
    Draining,
    Removed,
}

/// The state of a node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum ProcessState {
    /// Stopped recently (`Away`) or long ago (`Down`).
    Away,
    Down,
    /// Started recently (`Fresh`) or long ago (`Steady`).
    Fresh,
    Steady,
    /// Asked to stop, but still running.
    Stopping,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct ModelNode {
    member: ModelMembership,
    process: ProcessState,
    /// Whether the node is in the old voter set of a joint configuration, and whether it is in the new one.
    votes: [bool; 2],
    follows: bool,
    leads: bool,
}

impl ModelNode {
    fn is_running(self) -> bool {
        !matches!(self.process, ProcessState::Away | ProcessState::Down)
    }

    /// Returns whether the node is active and running, and has not been asked to stop.
    fn is_staying(self) -> bool {
        self.member == ModelMembership::Active
            && matches!(self.process, ProcessState::Fresh | ProcessState::Steady)
    }
}

/// A small cluster. Its nodes are interchangeable, so their order does not matter.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct ModelCluster {
    nodes: Vec<ModelNode>,
    /// Whether the voters are changing, so that both sets count.
    joint: bool,
    /// Whether the last remaining node was asked to stop. A node that restarts may then have to wait for the
    /// former voters.
    fully_stopped: bool,
}

impl ModelCluster {
    /// Creates a cluster of one bootstrapped node, and others that may join.
    fn new(count: usize) -> ModelCluster {
        let unjoined_node = ModelNode {
            member: ModelMembership::Unknown,
            process: ProcessState::Down,
            votes: [false; 2],
            follows: false,
            leads: false,
        };
        let founder = ModelNode {
            member: ModelMembership::Active,
            process: ProcessState::Steady,
            votes: [false, true],
            follows: true,
            leads: true,
        };
        let mut nodes = vec![unjoined_node; count - 1];
        nodes.push(founder);
        ModelCluster { nodes, joint: false, fully_stopped: false }.normalized()
    }

    fn normalized(mut self) -> ModelCluster {
        self.nodes.sort_unstable();
        if !self.joint {
            self.nodes.iter_mut().for_each(|node| node.votes[0] = false);
        }
        self.nodes.sort_unstable();
        self
    }

    fn with(&self, index: usize, change: impl FnOnce(&mut ModelNode)) -> ModelCluster {
        let mut next = self.clone();
        change(&mut next.nodes[index]);
        next
    }

    fn voters(&self) -> Vec<BTreeSet<NodeId>> {
        let set = |which: usize| {
            let voting_nodes = self.nodes.iter().enumerate().filter(|(_, node)| node.votes[which]);
            voting_nodes.map(|(index, _)| NodeId(index as u64)).collect()
        };
        if self.joint { vec![set(0), set(1)] } else { vec![set(1)] }
    }

    /// Returns whether a leader can be elected, and can write.
    fn has_quorum(&self) -> bool {
        self.voters()
            .iter()
            .all(|voters| is_majority(voters, |node| self.nodes[node.0 as usize].is_running()))
    }

    fn leader(&self) -> Option<usize> {
        self.nodes.iter().position(|node| node.leads && node.is_running()).filter(|_| self.has_quorum())
    }

    fn with_leader(&self, leader: usize) -> ModelCluster {
        let mut next = self.clone();
        next.nodes.iter_mut().enumerate().for_each(|(index, node)| node.leads = index == leader);
        next
    }

    /// Returns the leader's view.
    fn group(&self, leader: usize) -> GroupView {
        let peer = |(index, node): (usize, &ModelNode)| PeerView {
            node: NodeId(index as u64),
            zone: String::new(),
            lifecycle: match (node.member, node.process) {
                (ModelMembership::Unknown | ModelMembership::Removed, _) => NodeLifecycle::Gone,
                (ModelMembership::Draining, _) => NodeLifecycle::Draining,
                (ModelMembership::Active, ProcessState::Stopping) => NodeLifecycle::Stopping,
                (ModelMembership::Active, _) => NodeLifecycle::Active,
            },
            health: match node.process {
                ProcessState::Away => NodeHealth::Away,
                ProcessState::Down => NodeHealth::Down,
                ProcessState::Fresh => NodeHealth::Up,
                ProcessState::Steady | ProcessState::Stopping => NodeHealth::Steady,
            },
            behind: 0,
        };
        let followers = self.nodes.iter().enumerate().filter(|(_, node)| node.follows);
        GroupView {
            leader: NodeId(leader as u64),
            peers: self.nodes.iter().enumerate().map(peer).collect(),
            voters: self.voters(),
            nodes: followers.map(|(index, _)| NodeId(index as u64)).collect(),
            committed: true,
            replicas: 3,
        }
    }

    /// Applies the leader's next step, or half of it, because voters change in two entries. Returns `None` if
    /// there is nothing to do.
    fn leader_step(&self) -> Option<ModelCluster> {
        let leader = self.leader()?;
        let mut next = self.clone();
        match self.group(leader).next_step() {
            MembershipStep::Idle => return None,
            MembershipStep::AddLearner(node) => next.nodes[node.0 as usize].follows = true,
            MembershipStep::RemoveNodes(nodes) => {
                nodes.iter().for_each(|node| next.nodes[node.0 as usize].follows = false)
            }
            MembershipStep::StepDown => match self.group(leader).successor()? {
                Successor::Voter(node) => next = self.with_leader(node.0 as usize),
                Successor::Learner(_) => unreachable!("a leader without a vote is not the only voter"),
            },
            MembershipStep::SetVoters(new_voters) => {
                let is = |set: usize| self.voters().get(set) == Some(&new_voters);
                next.joint = !(is(0) || is(1));
                for (index, node) in next.nodes.iter_mut().enumerate() {
                    let was_voter = next.joint && node.votes[1];
                    node.votes = [was_voter, new_voters.contains(&NodeId(index as u64))];
                }
                assert!(next.has_quorum(), "{self:?} cannot commit {new_voters:?}");
            }
        }
        Some(next)
    }

    /// Returns all possible next states, each with a description of the action.
    fn transitions(&self) -> Vec<(String, ModelCluster)> {
        let mut transitions: Vec<(String, ModelCluster)> =
            self.leader_step().map(|next| ("keep".into(), next)).into_iter().collect();
        let leader = self.leader();
        let is_sole_voter = |index: usize| {
            self.nodes.iter().enumerate().all(|(node_index, node)| node.votes[1] == (node_index == index))
        };
        for (index, node) in self.nodes.iter().enumerate() {
            let mut add = |description: &str, next: ModelCluster| {
                transitions.push((format!("{description} {index}"), next))
            };
            let other_nodes = self.nodes.iter().enumerate().filter(|(other, _)| *other != index);
            let has_other_active = other_nodes
                .clone()
                .any(|(_, other)| other.member == ModelMembership::Active && other.is_running());
            match node.process {
                ProcessState::Away => {
                    add("wait for", self.with(index, |node| node.process = ProcessState::Down))
                }
                ProcessState::Fresh => {
                    add("wait for", self.with(index, |node| node.process = ProcessState::Steady))
                }
                _ => {}
            }
            match node.member {
                ModelMembership::Unknown if leader.is_some() => add(
                    "join",
                    self.with(index, |node| {
                        (node.member, node.process) = (ModelMembership::Active, ProcessState::Fresh)
                    }),
                ),
                ModelMembership::Active if leader.is_some() && has_other_active => {
                    add("drain", self.with(index, |node| node.member = ModelMembership::Draining));
                }
                ModelMembership::Draining if leader.is_some() => {
                    add("add", self.with(index, |node| node.member = ModelMembership::Active));
                }
                _ => {}
            }
            if matches!(node.member, ModelMembership::Active | ModelMembership::Draining) {
                if leader.is_some() && has_other_active {
                    add("remove", self.with(index, |node| node.member = ModelMembership::Removed));
                }
                if !node.is_running() {
                    add("start", self.with(index, |node| node.process = ProcessState::Fresh));
                }
            }
            // The only failure that is modeled is a new node that dies right after it starts.
            if node.process == ProcessState::Fresh && node.votes == [false; 2] {
                add("lose", self.with(index, |node| node.process = ProcessState::Away));
            }
            if matches!(node.process, ProcessState::Fresh | ProcessState::Steady) {
                add("terminate", self.with(index, |node| node.process = ProcessState::Stopping));
            }
            if node.is_running() && node.votes[1] && Some(index) != leader && self.has_quorum() {
                // Without a leader, any voter can be elected. A sole voter needs no other vote.
                if leader.is_none() || is_sole_voter(index) && !self.joint {
                    add("elect", self.with_leader(index));
                }
            }
            let can_stop = match (leader, node.member) {
                (Some(leader), ModelMembership::Removed) => node.votes == [false; 2] && index != leader,
                (Some(leader), _) if node.process == ProcessState::Stopping => {
                    let group = self.group(leader);
                    let hands_over = index == leader && group.successor().is_some();
                    if hands_over
                        && group.may_stop(NodeId(index as u64))
                        && let Some(Successor::Voter(next)) = group.successor()
                    {
                        add("step down", self.with_leader(next.0 as usize));
                    }
                    !hands_over && group.may_stop(NodeId(index as u64))
                }
                // Without a leader the node gets no permission, so it exits when its timeout expires.
                (None, _) => {
                    node.process == ProcessState::Stopping && (self.fully_stopped || !self.has_quorum())
                }
                _ => false,
            };
            if can_stop && node.is_running() {
                let mut next = self.with(index, |node| node.process = ProcessState::Away);
                next.fully_stopped |= !other_nodes.clone().any(|(_, other)| other.is_staying());
                add("end", next);
            }
        }
        for (_, next) in &mut transitions {
            next.fully_stopped &= !next.has_quorum() || !next.nodes.iter().any(|node| node.is_staying());
        }
        transitions
    }

    /// Returns whether there is no quorum only because operators have stopped most of three or more voters,
    /// all of which can be restarted.
    fn is_majority_stopped(&self) -> bool {
        let voters = self.voters();
        let stopped_voters =
            voters.iter().flatten().map(|node| self.nodes[node.0 as usize]).filter(|node| !node.is_running());
        voters.iter().all(|voters| voters.len() >= 3)
            && stopped_voters.clone().all(|node| node.member == ModelMembership::Active)
    }

    fn check(&self) {
        let any_staying = self.nodes.iter().any(|node| node.is_staying());
        let led = self.has_quorum() || self.is_majority_stopped();
        assert!(!any_staying || self.fully_stopped || led, "nobody can lead");
        self.check_convergence();
    }

    /// Checks that the leader converges if it is left alone, and that no node waits forever.
    fn check_convergence(&self) {
        let mut state = self.clone();
        for node in &mut state.nodes {
            match node.process {
                ProcessState::Fresh => node.process = ProcessState::Steady,
                ProcessState::Away => node.process = ProcessState::Down,
                _ => {}
            }
        }
        let mut steps = 0;
        while let Some(next) = state.leader_step() {
            state = next;
            steps += 1;
            assert!(steps < 30, "the leader never rests");
        }
        let Some(leader) = state.leader() else { return };
        let group = state.group(leader);
        let able = state.nodes.iter().filter(|node| node.is_staying()).count();
        let voting_nodes = state.nodes.iter().filter(|node| node.votes[1]);
        if able > 0 {
            assert!(!state.joint, "the voters change for ever");
            let free = |node: &&ModelNode| {
                matches!(node.member, ModelMembership::Draining | ModelMembership::Removed)
            };
            assert!(!voting_nodes.clone().any(|node| free(&node)), "who is drained has a vote still");
            let spare_voters =
                voting_nodes.clone().filter(|node| node.is_running()).count() - voting_nodes.count() / 2 - 1;
            assert!(
                spare_voters >= [0, 0, 0, 1, 1, 2][able],
                "{able} nodes could bear more than {spare_voters} losses"
            );
        }
        for (index, node) in
            state.nodes.iter().enumerate().filter(|(_, node)| node.process == ProcessState::Stopping)
        {
            assert!(group.may_stop(NodeId(index as u64)), "{node:?} waits for ever");
        }
    }
}

/// Explores all reachable states, and returns their number.
fn explore(count: usize) -> usize {
    let first = ModelCluster::new(count);
    let mut parents: HashMap<ModelCluster, Option<(ModelCluster, String)>> =
        HashMap::from([(first.clone(), None)]);
    let mut queue = VecDeque::from([first]);
    while let Some(state) = queue.pop_front() {
        let check_result = std::panic::catch_unwind(|| {
            state.check();
            state.transitions()
        });
        let Ok(transitions) = check_result else { panic!("{}", trace(&parents, &state)) };
        for (label, next) in transitions {
            let next = next.normalized();
            if !parents.contains_key(&next) {
                parents.insert(next.clone(), Some((state.clone(), label)));
                queue.push_back(next);
            }
        }
    }
    parents.len()
}

/// Formats the sequence of actions that led to `end`.
fn trace(parents: &HashMap<ModelCluster, Option<(ModelCluster, String)>>, end: &ModelCluster) -> String {
    let (mut lines, mut current) = (vec![format!("{end:#?}")], end);
    while let Some(Some((before, label))) = parents.get(current) {
        lines.push(format!("{label}, in {:?}", before.nodes));
        current = before;
    }
    lines.reverse();
    lines.join("\n")
}

#[test]
fn small_clusters_can_always_elect() {
    for count in 1..=3 {
        println!("{count} nodes: {} states", explore(count));
    }
}
