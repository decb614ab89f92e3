//! How members come, stand and go. What would leave the cluster without a member that goes on is refused where the entry is applied, since two
//! that are written at one moment have both passed every look before. Below level 4 nothing of that has an effect.

use shardloom_protocol::digest::Digest;
use shardloom_sharding::change::Change;
use shardloom_sharding::ids::{NodeId, Replica, ShardId};

use crate::level::{self, Level};
use crate::member::{JoinedBy, Member, MemberStanding};
use crate::outcome::Refused;
use crate::state::ControlState;

/// From this level on what people do to members is checked where its entry is applied.
pub(crate) const MEMBERS_CHECKED: Level = Level(4);
/// From this level on a member that is drained stays so, whatever was planned before.
const STAYS_DRAINED: Level = Level(9);

impl ControlState {
    pub(crate) fn member_mut(&mut self, node: NodeId) -> Result<&mut Member, Refused> {
        self.members.get_mut(&node).ok_or(Refused::UnknownNode { node })
    }

    /// Whether this node has joined with this key already, and asks again with the token of then or another good one.
    pub fn has_joined(&self, node: NodeId, by: &JoinedBy) -> bool {
        let known = self.level_4.joined.get(&node).filter(|known| known.key == by.key);
        known.is_some_and(|known| known.token == by.token || self.tokens.contains_key(&by.token))
    }

    /// Whether a token would let the node in: it is no member, or has joined with a token and asks again.
    pub fn may_join(&self, node: NodeId) -> bool {
        !self.members.contains_key(&node) || self.level_4.joined.contains_key(&node)
    }

    pub(crate) fn add_member(&mut self, member: Member, token: Digest) -> Result<(), Refused> {
        let node = member.node;
        self.reads(&member)?;
        if self.members.contains_key(&node) || self.removed.contains(&node) {
            return Err(Refused::DuplicateNode { node });
        }
        self.check_no_switch()?;
        if self.tokens.remove(&token).is_none() {
            return Err(Refused::UnknownToken);
        }
        self.members.insert(node, member);
        Ok(())
    }

    pub(crate) fn update_member(&mut self, member: Member) -> Result<(), Refused> {
        self.reads(&member)?;
        let known = self.member_mut(member.node)?;
        let standing = known.standing;
        *known = Member { standing, ..member };
        Ok(())
    }

    /// Checks that without this node there is still a member that an operator has not told to go.
    pub(crate) fn check_others_go_on(&self, node: NodeId) -> Result<(), Refused> {
        let goes_on = |member: &Member| member.node != node && member.standing == MemberStanding::Active;
        if self.members.values().any(goes_on) { Ok(()) } else { Err(Refused::NobodyElse { node }) }
    }

    /// Checks that the build of a node reads what the cluster writes.
    pub fn reads(&self, member: &Member) -> Result<(), Refused> {
        let (reads, active) = (level::of_labels(&member.labels), self.level());
        if reads < active {
            return Err(Refused::OldBuild { node: member.node, reads, active });
        }
        Ok(())
    }

    /// How many shards count the node among their committed replicas.
    pub fn shards_kept_by(&self, node: NodeId) -> u32 {
        let map = self.shards.committed();
        (0..map.shard_count()).filter(|&s| map.replicas(ShardId(s)).any(|r| r.node == node)).count() as u32
    }

    /// How many shards count the node among their committed replicas, or will once what is proposed is committed.
    pub fn shards_kept_or_coming(&self, node: NodeId) -> u32 {
        let is_on = |replica: &Replica| replica.node == node;
        let kept = |shard: &ShardId| self.shards.committed().replicas(*shard).any(|replica| is_on(&replica));
        let coming = self.shards.pendings().filter(|(_, pending)| pending.replicas.iter().any(is_on));
        self.shards_kept_by(node) + coming.filter(|(shard, _)| !kept(shard)).count() as u32
    }

    /// How many shards would lose all that other members hold of them, if the node went while they are moved to it alone.
    pub(crate) fn shards_lost_on_the_way_to(&self, node: NodeId) -> u32 {
        let stays = |replica: Replica| replica.node != node && self.members.contains_key(&replica.node);
        let lost = self.shards.pendings().filter(|(shard, pending)| {
            let held = self.shards.committed().replicas(*shard).any(stays);
            held && !pending.replicas.iter().copied().any(stays)
        });
        lost.count() as u32
    }

    /// Takes out the changes that give a shard to a member which is drained. A copy may have been on its way there
    /// when the drain began, and people have been told since that the node can be stopped.
    pub(crate) fn spare_the_drained(&self, changes: &mut Vec<Change>) {
        let draining = self.members.values().filter(|member| member.standing == MemberStanding::Draining);
        for member in draining {
            if self.level() >= STAYS_DRAINED && self.shards_kept_or_coming(member.node) == 0 {
                changes.retain(|change| change.replicas.iter().all(|replica| replica.node != member.node));
            }
        }
    }

    /// Whether a proposal gives a shard to members alone; who keeps a replica that it has may have been removed since.
    pub(crate) fn may_hold(&self, change: &Change) -> bool {
        let is_member = |node: NodeId| self.members.contains_key(&node);
        let map = self.shards.committed();
        let has = |replica: &Replica| {
            change.shard.0 < map.shard_count() && map.replicas(change.shard).any(|held| held == *replica)
        };
        let known = |replica: &Replica| is_member(replica.node) || has(replica);
        self.level() < MEMBERS_CHECKED || (is_member(change.owner) && change.replicas.iter().all(known))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use shardloom_sharding::ids::{DiskId, Epoch, Term};
    use shardloom_sharding::map_codec::encode_changes;

    use super::*;
    use crate::command::ControlCommand;
    use crate::level::LEVEL;
    use crate::member::Joining;
    use crate::operations::*;
    use crate::outcome::Outcome;

    /// A cluster with these members, the first of which has made it, and the index of its last entry.
    struct Log {
        state: Option<ControlState>,
        index: u64,
    }

    impl Log {
        fn of(level: Level, nodes: &[u64]) -> Log {
            let mut log = Log { state: None, index: 0 };
            let founding = Founding { founder: member(1), ..Founding::example() };
            log.write(ControlCommand::Found(Box::new(founding))).unwrap();
            if level > Level(1) {
                log.write(ControlCommand::RaiseLevel(RaiseLevel { level, proven: vec![NodeId(1)] })).unwrap();
            }
            for node in nodes.iter().filter(|node| **node != 1) {
                let token = log.token(*node as u8);
                log.write(ControlCommand::AddMember(AddMember { member: member(*node), token })).unwrap();
            }
            log
        }

        fn write(&mut self, command: ControlCommand) -> Result<Outcome, Refused> {
            self.index += 1;
            ControlState::apply(&mut self.state, self.index, Term(1), command).0
        }

        fn token(&mut self, number: u8) -> Digest {
            let token = Digest([number; 32]);
            self.write(ControlCommand::CreateToken(CreateToken { token, life_s: 900 })).unwrap();
            token
        }

        fn stand(&mut self, node: u64, standing: MemberStanding) -> Result<Outcome, Refused> {
            self.write(ControlCommand::SetStanding(SetStanding { node: NodeId(node), standing }))
        }

        fn remove(&mut self, node: u64, force: bool) -> Result<Outcome, Refused> {
            self.write(ControlCommand::RemoveMember(RemoveMember { node: NodeId(node), force }))
        }

        /// Proposes that the first shard be on these nodes, the first of which owns it.
        fn propose(&mut self, nodes: &[u64]) -> Epoch {
            let state = self.state.as_ref().unwrap();
            let change = Change {
                shard: ShardId(0),
                base: state.shards.committed().epoch(ShardId(0)),
                owner: NodeId(nodes[0]),
                replicas: nodes
                    .iter()
                    .map(|node| Replica { node: NodeId(*node), disk: DiskId(*node) })
                    .collect(),
            };
            let changes = encode_changes(&[change]).unwrap().into();
            self.write(ControlCommand::Propose(Propose { changes, absent: BTreeMap::new() })).unwrap();
            Epoch(self.index)
        }

        fn commit(&mut self, epoch: Epoch) {
            self.write(ControlCommand::Commit(Commit { epoch, term: Term(1), shards: vec![ShardId(0)] }))
                .unwrap();
        }

        fn owner(&self) -> Option<NodeId> {
            self.state.as_ref().unwrap().shards.committed().owner(ShardId(0))
        }
    }

    fn member(node: u64) -> Member {
        let labels = level::labelled(BTreeMap::new(), LEVEL);
        Member { node: NodeId(node), disk: DiskId(node), labels, ..Founding::example().founder }
    }

    use MemberStanding::{Active, Draining, Pending};

    #[test]
    fn of_two_removals_or_drains_at_one_moment_one_leaves_somebody() {
        let mut log = Log::of(Level(4), &[1, 2]);
        log.stand(1, Draining).unwrap();
        assert_eq!(log.stand(2, Draining), Err(Refused::NobodyElse { node: NodeId(2) }));
        assert_eq!(log.remove(2, true), Err(Refused::NobodyElse { node: NodeId(2) }), "the other drains");
        log.remove(1, false).unwrap();
        assert_eq!(log.remove(2, true), Err(Refused::NobodyElse { node: NodeId(2) }));
        let mut older = Log::of(Level(3), &[1, 2]);
        older.remove(1, false).unwrap();
        older.remove(2, false).unwrap();
    }

    #[test]
    fn a_member_that_is_drained_gets_no_shard_that_was_planned_for_it_before() {
        for (level, stays_empty) in [(Level(9), true), (Level(8), false)] {
            let mut log = Log::of(level, &[1, 2]);
            log.stand(2, Draining).unwrap();
            log.propose(&[1, 2]);
            assert_eq!(log.remove(2, false).is_ok(), stays_empty);
        }
    }

    #[test]
    fn a_drain_lets_nobody_in() {
        let mut log = Log::of(Level(4), &[1, 2]);
        log.stand(2, Pending).unwrap();
        assert_eq!(log.stand(2, Draining), Err(Refused::NotAdded { node: NodeId(2) }));
        log.stand(2, Active).unwrap();
        log.stand(2, Draining).unwrap();
        let mut older = Log::of(Level(3), &[1, 2]);
        older.stand(2, Pending).unwrap();
        older.stand(2, Draining).unwrap();
    }

    #[test]
    fn a_node_to_which_shards_are_on_their_way_is_not_removed() {
        let mut log = Log::of(Level(4), &[1, 2, 3]);
        let epoch = log.propose(&[1]);
        log.commit(epoch);
        let epoch = log.propose(&[2]);
        assert_eq!(log.remove(2, false), Err(Refused::HoldsData { node: NodeId(2), shards: 1 }));
        assert_eq!(log.remove(2, true), Err(Refused::ShardsComing { node: NodeId(2), shards: 1 }));
        log.commit(epoch);
        log.remove(2, true).unwrap();
        // Nothing is lost where another has a copy, too.
        let epoch = log.propose(&[1]);
        log.commit(epoch);
        log.propose(&[1, 3]);
        log.remove(3, true).unwrap();
    }

    #[test]
    fn a_shard_is_not_proposed_to_a_node_that_was_removed() {
        let mut log = Log::of(Level(4), &[1, 2, 3]);
        let epoch = log.propose(&[1, 3]);
        log.commit(epoch);
        log.remove(3, true).unwrap();
        log.remove(2, false).unwrap();
        let epoch = log.propose(&[2]);
        log.commit(epoch);
        assert_eq!(log.owner(), Some(NodeId(1)));
        // Who has a replica keeps it until another takes its place.
        let epoch = log.propose(&[1, 3]);
        log.commit(epoch);
        assert_eq!(log.state.as_ref().unwrap().shards.committed().epoch(ShardId(0)), epoch);
    }

    #[test]
    fn a_node_is_let_in_again_by_its_key_and_nobody_else_is() {
        let mut log = Log::of(Level(4), &[1]);
        let (token, key) = (log.token(7), Digest([1; 32]));
        let join = |token, key| {
            ControlCommand::Join(Box::new(Joining { member: member(2), by: JoinedBy { token, key } }))
        };
        log.write(join(token, key)).unwrap();
        log.write(join(token, key)).unwrap();
        let duplicate = Err(Refused::DuplicateNode { node: NodeId(2) });
        let (next, stranger) = (log.token(8), Digest([2; 32]));
        assert_eq!(log.write(join(next, stranger)), duplicate);
        assert_eq!(log.write(join(Digest([9; 32]), key)), duplicate, "a token that was never made");
        log.write(join(next, key)).unwrap();
        let state = log.state.as_ref().unwrap();
        assert!(state.tokens.is_empty(), "a token lets one node in");
        let joined = state.events.after(0, 99).events;
        assert_eq!(joined.iter().filter(|(_, event)| event.name() == "member-joined").count(), 1);
        log.remove(2, false).unwrap();
        assert_eq!(log.write(join(next, key)), duplicate, "it was removed");
    }
}
