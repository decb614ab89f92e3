//! Membership changes. A change that would leave the cluster without an active member is rejected when its
//! entry is applied, because two concurrent changes can both pass every earlier check. These checks do not
//! apply below level 4.

use std::collections::BTreeSet;

use shardloom_protocol::digest::Digest;
use shardloom_sharding::change::Change;
use shardloom_sharding::ids::{NodeId, Replica, ShardId};

use crate::legacy;
use crate::level;
use crate::member::{JoinCredentials, Member, MembershipState};
use crate::outcome::ControlRejection;
use crate::state::ControlState;

impl ControlState {
    /// Returns whether a member gets no replicas because it has no zone, while the named zones can hold one
    /// each. It would take a zone's only replica, although it probably shares a zone with another one. A
    /// member that already has replicas keeps them, so that zones can be introduced node by node.
    pub fn is_unused_without_zone(&self, member: &Member) -> bool {
        if !member.zone.is_empty() {
            return false;
        }
        let active = self.members.values().filter(|other| other.standing == MembershipState::Active);
        let zones = BTreeSet::from_iter(active.map(|other| &other.zone).filter(|zone| !zone.is_empty()));
        zones.len() >= usize::from(self.settings.replicas()).max(2)
            && self.committed_or_pending_replica_count(member.node) == 0
    }

    pub(crate) fn member_mut(&mut self, node: NodeId) -> Result<&mut Member, ControlRejection> {
        self.members.get_mut(&node).ok_or(ControlRejection::UnknownNode { node })
    }

    /// Returns whether this node has already joined with this key, and is retrying with its original token or
    /// another valid one.
    pub fn has_joined(&self, node: NodeId, credentials: &JoinCredentials) -> bool {
        let known_join = self.joined.get(&node).filter(|known_join| known_join.key == credentials.key);
        known_join.is_some_and(|known_join| {
            known_join.token == credentials.token || self.tokens.contains_key(&credentials.token)
        })
    }

    /// Returns whether a token could admit the node. That is the case if it is not a member, or if it joined
    /// with a token and is retrying.
    pub fn may_join(&self, node: NodeId) -> bool {
        !self.members.contains_key(&node) || self.joined.contains_key(&node)
    }

    pub(crate) fn add_member(&mut self, member: Member, token: Digest) -> Result<(), ControlRejection> {
        let node = member.node;
        self.check_format_support(&member)?;
        if self.members.contains_key(&node) || self.removed.contains(&node) {
            return Err(ControlRejection::DuplicateNode { node });
        }
        self.check_not_switching_certificates()?;
        if self.tokens.remove(&token).is_none() {
            return Err(ControlRejection::UnknownToken);
        }
        self.members.insert(node, member);
        Ok(())
    }

    pub(crate) fn update_member(&mut self, member: Member) -> Result<(), ControlRejection> {
        self.check_format_support(&member)?;
        let known_member = self.member_mut(member.node)?;
        let membership_state = known_member.standing;
        *known_member = Member { standing: membership_state, ..member };
        Ok(())
    }

    /// Checks that the cluster has an active member other than `node`.
    pub(crate) fn check_other_active_member(&self, node: NodeId) -> Result<(), ControlRejection> {
        let is_other_active =
            |member: &Member| member.node != node && member.standing == MembershipState::Active;
        if self.members.values().any(is_other_active) {
            Ok(())
        } else {
            Err(ControlRejection::NobodyElse { node })
        }
    }

    /// Checks that a node's build can read the formats that the cluster writes.
    pub fn check_format_support(&self, member: &Member) -> Result<(), ControlRejection> {
        let (reads, active) = (level::from_labels(&member.labels), self.level());
        if reads < active {
            return Err(ControlRejection::OldBuild { node: member.node, reads, active });
        }
        Ok(())
    }

    /// Returns the number of shards that have a committed replica on the node.
    pub fn committed_replica_count(&self, node: NodeId) -> u32 {
        self.shards.committed().replica_count(node)
    }

    /// Returns the number of shards that have a committed or proposed replica on the node.
    pub fn committed_or_pending_replica_count(&self, node: NodeId) -> u32 {
        let is_on = |replica: &Replica| replica.node == node;
        let is_committed =
            |shard: &ShardId| self.shards.committed().replicas(*shard).any(|replica| is_on(&replica));
        let incoming =
            self.shards.pending_proposals().filter(|(_, pending)| pending.replicas.iter().any(is_on));
        self.committed_replica_count(node) + incoming.filter(|(shard, _)| !is_committed(shard)).count() as u32
    }

    /// Returns the number of shards that are being moved to this node alone, and that would lose the replicas
    /// on other members if the node were removed.
    pub(crate) fn shards_moving_only_to(&self, node: NodeId) -> u32 {
        let is_staying = |replica: Replica| replica.node != node && self.members.contains_key(&replica.node);
        let lost_proposals = self.shards.pending_proposals().filter(|(shard, pending)| {
            let has_other_replica = self.shards.committed().replicas(*shard).any(is_staying);
            has_other_replica && !pending.replicas.iter().copied().any(is_staying)
        });
        lost_proposals.count() as u32
    }

    /// Removes the changes that assign a shard to a drained member. A copy to that member may have been in
    /// flight when the drain started, and operators have since been told that the node can be stopped.
    pub(crate) fn drop_changes_to_drained(&self, changes: &mut Vec<Change>) {
        let draining_members =
            self.members.values().filter(|member| member.standing == MembershipState::Draining);
        for member in draining_members {
            if self.level() >= legacy::STAYS_DRAINED
                && self.committed_or_pending_replica_count(member.node) == 0
            {
                changes.retain(|change| change.replicas.iter().all(|replica| replica.node != member.node));
            }
        }
    }

    /// Returns whether a change assigns the shard only to members. A node that keeps an existing replica may
    /// have been removed in the meantime.
    pub(crate) fn assigns_only_members(&self, change: &Change) -> bool {
        let is_member = |node: NodeId| self.members.contains_key(&node);
        let map = self.shards.committed();
        let is_assigned = |replica: &Replica| {
            change.shard.0 < map.shard_count()
                && map.replicas(change.shard).any(|member_replica| member_replica == *replica)
        };
        let is_known = |replica: &Replica| is_member(replica.node) || is_assigned(replica);
        self.level() < legacy::MEMBER_CHECKS
            || (is_member(change.owner) && change.replicas.iter().all(is_known))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use crate::level::FormatLevel;
    use shardloom_sharding::ids::{DiskId, Epoch, Term};
    use shardloom_sharding::map_codec::encode_changes;

    use super::*;
    use crate::command::ControlCommand;
    use crate::level::LEVEL;
    use crate::member::JoinMember;
    use crate::operations::*;
    use crate::outcome::ControlOutcome;

    /// The control state of a cluster bootstrapped by node 1, and the index of its last entry.
    struct MembershipLog {
        state: Option<ControlState>,
        index: u64,
    }

    impl MembershipLog {
        fn new(level: FormatLevel, nodes: &[u64]) -> MembershipLog {
            let mut log = MembershipLog { state: None, index: 0 };
            let bootstrap_config = BootstrapConfig { founder: member(1), ..BootstrapConfig::example() };
            log.write(ControlCommand::Found(Box::new(bootstrap_config))).unwrap();
            if level > FormatLevel(1) {
                log.write(ControlCommand::RaiseLevel(RaiseLevel { level, proven: vec![NodeId(1)] })).unwrap();
            }
            for node in nodes.iter().filter(|node| **node != 1) {
                let token = log.token(*node as u8);
                log.write(ControlCommand::AddMember(AddMember { member: member(*node), token })).unwrap();
            }
            log
        }

        fn write(&mut self, command: ControlCommand) -> Result<ControlOutcome, ControlRejection> {
            self.index += 1;
            ControlState::apply(&mut self.state, self.index, Term(1), command).0
        }

        fn token(&mut self, number: u8) -> Digest {
            let token = Digest([number; 32]);
            self.write(ControlCommand::CreateToken(CreateToken { token, life_s: 900 })).unwrap();
            token
        }

        fn set_status(
            &mut self,
            node: u64,
            membership_state: MembershipState,
        ) -> Result<ControlOutcome, ControlRejection> {
            self.write(ControlCommand::SetStanding(SetMemberStatus {
                node: NodeId(node),
                standing: membership_state,
            }))
        }

        fn remove(&mut self, node: u64, force: bool) -> Result<ControlOutcome, ControlRejection> {
            self.write(ControlCommand::RemoveMember(RemoveMember { node: NodeId(node), force }))
        }

        /// Proposes that shard 0 be replicated on `nodes`, with the first of them as its owner.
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
        let labels = level::with_label(BTreeMap::new(), LEVEL);
        Member { node: NodeId(node), disk: DiskId(node), labels, ..BootstrapConfig::example().founder }
    }

    use MembershipState::{Active, Draining, Pending};

    #[test]
    fn concurrent_removals_leave_one_member() {
        let mut log = MembershipLog::new(FormatLevel(4), &[1, 2]);
        log.set_status(1, Draining).unwrap();
        assert_eq!(log.set_status(2, Draining), Err(ControlRejection::NobodyElse { node: NodeId(2) }));
        assert_eq!(
            log.remove(2, true),
            Err(ControlRejection::NobodyElse { node: NodeId(2) }),
            "the other drains"
        );
        log.remove(1, false).unwrap();
        assert_eq!(log.remove(2, true), Err(ControlRejection::NobodyElse { node: NodeId(2) }));
        let mut older = MembershipLog::new(FormatLevel(3), &[1, 2]);
        older.remove(1, false).unwrap();
        older.remove(2, false).unwrap();
    }

    #[test]
    fn drained_member_ignores_earlier_plan() {
        for (level, stays_empty) in [(FormatLevel(9), true), (FormatLevel(8), false)] {
            let mut log = MembershipLog::new(level, &[1, 2]);
            log.set_status(2, Draining).unwrap();
            log.propose(&[1, 2]);
            assert_eq!(log.remove(2, false).is_ok(), stays_empty);
        }
    }

    #[test]
    fn pending_member_cannot_be_drained() {
        let mut log = MembershipLog::new(FormatLevel(4), &[1, 2]);
        log.set_status(2, Pending).unwrap();
        assert_eq!(log.set_status(2, Draining), Err(ControlRejection::NotAdded { node: NodeId(2) }));
        log.set_status(2, Active).unwrap();
        log.set_status(2, Draining).unwrap();
        let mut older = MembershipLog::new(FormatLevel(3), &[1, 2]);
        older.set_status(2, Pending).unwrap();
        older.set_status(2, Draining).unwrap();
    }

    #[test]
    fn incoming_shards_block_removal() {
        let mut log = MembershipLog::new(FormatLevel(4), &[1, 2, 3]);
        let epoch = log.propose(&[1]);
        log.commit(epoch);
        let epoch = log.propose(&[2]);
        assert_eq!(log.remove(2, false), Err(ControlRejection::HoldsData { node: NodeId(2), shards: 1 }));
        assert_eq!(log.remove(2, true), Err(ControlRejection::ShardsComing { node: NodeId(2), shards: 1 }));
        log.commit(epoch);
        log.remove(2, true).unwrap();
        // Nothing is lost if another node also has a replica.
        let epoch = log.propose(&[1]);
        log.commit(epoch);
        log.propose(&[1, 3]);
        log.remove(3, true).unwrap();
    }

    #[test]
    fn removed_node_gets_no_shards() {
        let mut log = MembershipLog::new(FormatLevel(4), &[1, 2, 3]);
        let epoch = log.propose(&[1, 3]);
        log.commit(epoch);
        log.remove(3, true).unwrap();
        log.remove(2, false).unwrap();
        let epoch = log.propose(&[2]);
        log.commit(epoch);
        assert_eq!(log.owner(), Some(NodeId(1)));
        // A removed node keeps its replica until another node replaces it.
        let epoch = log.propose(&[1, 3]);
        log.commit(epoch);
        assert_eq!(log.state.as_ref().unwrap().shards.committed().epoch(ShardId(0)), epoch);
    }

    #[test]
    fn join_retry_requires_same_key() {
        let mut log = MembershipLog::new(FormatLevel(4), &[1]);
        let (token, key) = (log.token(7), Digest([1; 32]));
        let join = |token, key| {
            ControlCommand::Join(Box::new(JoinMember {
                member: member(2),
                by: JoinCredentials { token, key },
            }))
        };
        log.write(join(token, key)).unwrap();
        log.write(join(token, key)).unwrap();
        let duplicate = Err(ControlRejection::DuplicateNode { node: NodeId(2) });
        let (next, other_key) = (log.token(8), Digest([2; 32]));
        assert_eq!(log.write(join(next, other_key)), duplicate);
        assert_eq!(log.write(join(Digest([9; 32]), key)), duplicate, "a token that was never made");
        log.write(join(next, key)).unwrap();
        let state = log.state.as_ref().unwrap();
        assert!(state.tokens.is_empty(), "a token lets one node in");
        let join_events = state.events.after(0, 99).events;
        assert_eq!(join_events.iter().filter(|(_, event)| event.name() == "member-joined").count(), 1);
        log.remove(2, false).unwrap();
        assert_eq!(log.write(join(next, key)), duplicate, "it was removed");
    }
}
