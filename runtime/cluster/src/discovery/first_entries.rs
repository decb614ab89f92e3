//! The value that nodes agree on at bootstrap: the first entries of the control log. Each member starts as if
//! it had already applied them, and the Raft group then elects its first leader.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use shardloom_control::operations::{AddMember, CreateToken, RaiseLevel};
use shardloom_control::{Addresses, Author, BootstrapConfig, ControlCommand, ControlState, Member, level};
use shardloom_protocol::digest::Digest;
use shardloom_sharding::ids::{ClusterId, NodeId, Term};
use shardloom_transport::{ClusterCa, JoinToken, NodeIdentity};

use super::BootstrapPlan;
use crate::ClusterError;
use crate::control_log::writer::with_timestamp;
use crate::formats::highest;
use crate::nodes::identity::{IdentityStore, random};
use crate::raft::{AppliedState, Membership, SnapshotStore, StoredMembership, log_id};

/// The term of the entries, which precedes any election.
const TERM: Term = Term(0);

/// The first entries of a control log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FirstEntries(Vec<ControlCommand>);

impl FirstEntries {
    /// Creates the entries for a new cluster of `members`. Fails if the system has no randomness.
    pub(crate) fn new(
        plan: &BootstrapPlan,
        members: &BTreeMap<NodeId, Member>,
    ) -> Result<FirstEntries, ClusterError> {
        let levels = members.values().map(|member| level::from_labels(&member.labels));
        let raise =
            RaiseLevel { level: levels.fold(highest(), Ord::min), proven: members.keys().copied().collect() };
        let mut members = members.values().cloned();
        let founder = members.next().ok_or(ClusterError::NoCluster)?;
        let author = Author::Node(founder.node);
        let ca = ClusterCa::create(ClusterId(random()?))?;
        let bootstrap_config = BootstrapConfig {
            cluster: ca.cluster(),
            shard_count: plan.shards,
            replicas: plan.replicas,
            join_policy: plan.join_policy,
            ca_certificate: ca.certificate_pem().to_owned(),
            ca_key: ca.key_pem(),
            admin_token: plan.admin_token,
            founder,
        };
        let mut entries = vec![ControlCommand::Found(Box::new(bootstrap_config))];
        for member in members {
            // The control log admits no member without a token. Each token is consumed by the next entry.
            let token = Digest(JoinToken::hash_secret(&member.node.0.to_be_bytes()));
            entries.push(ControlCommand::CreateToken(CreateToken { token, life_s: 1 }));
            entries.push(ControlCommand::AddMember(AddMember { member, token }));
        }
        entries.push(ControlCommand::RaiseLevel(raise));
        Ok(FirstEntries(entries.into_iter().map(|entry| with_timestamp(entry.by(author.clone()))).collect()))
    }

    /// Returns the state after applying the entries.
    fn state(&self) -> AppliedState {
        let mut control = None;
        for (index, entry) in (1..).zip(&self.0) {
            // A rejection is deterministic, so all nodes reach the same state.
            let _ = ControlState::apply(&mut control, index, TERM, entry.clone());
        }
        let last = log_id(TERM.0, NodeId(0), self.0.len() as u64);
        let members = control.iter().flat_map(|control| control.members.keys().copied());
        let voters: BTreeSet<NodeId> = members.collect();
        let membership = StoredMembership::new(Some(last), Membership::from(voters));
        AppliedState { last: Some(last), membership, control }
    }

    /// Returns whether `node` is one of the initial members.
    pub(crate) fn has_member(&self, node: NodeId) -> bool {
        self.state().control.is_some_and(|control| control.members.contains_key(&node))
    }

    /// Returns the certificate of the cluster's first CA.
    pub(crate) fn ca_certificate(&self) -> Option<String> {
        self.state().control.map(|control| control.ca_certificate().to_owned())
    }

    /// Makes this node a member that has applied the entries. Safe to repeat after a crash. Fails if the node
    /// is not one of the initial members.
    pub(crate) fn install(
        &self,
        identity: &mut IdentityStore,
        snapshots: &SnapshotStore,
    ) -> Result<NodeIdentity, ClusterError> {
        let (state, node) = (self.state(), identity.node());
        let control = state.control.as_ref().filter(|control| control.members.contains_key(&node));
        let control = control.ok_or(ClusterError::NoCluster)?;
        let ca = ClusterCa::from_pem(control.ca_certificate(), control.ca_key())?;
        let signed_certificates = ca.sign(node, &identity.key()?.signing_request()?)?;
        let other_members = control.members.values().filter(|member| member.node != node);
        let other_members: BTreeMap<NodeId, Addresses> =
            other_members.map(|member| (member.node, member.addresses.clone())).collect();
        snapshots.save(&SnapshotStore::encode(&state)?)?;
        identity.save_peers(&other_members)?;
        identity.become_member(signed_certificates)
    }
}

#[cfg(test)]
mod tests {
    use shardloom_control::JoinPolicy;

    use super::*;

    #[test]
    fn initial_state_is_deterministic() {
        let example = BootstrapConfig::example().founder;
        let members = [(3, level::LEVEL), (1, level::LEVEL), (2, level::LEVEL_FLOOR)].map(|(id, reads)| {
            let labels = level::with_label(BTreeMap::new(), reads);
            (NodeId(id), Member { node: NodeId(id), labels, ..example.clone() })
        });
        let plan = BootstrapPlan {
            shards: 8,
            replicas: 3,
            join_policy: JoinPolicy::Auto,
            admin_token: Digest([7; 32]),
        };
        let entries = FirstEntries::new(&plan, &BTreeMap::from(members)).unwrap();
        let decoded_entries: FirstEntries =
            postcard::from_bytes(&postcard::to_vec(&entries).unwrap()).unwrap();
        let (state, decoded_state) = (entries.state(), decoded_entries.state());
        assert_eq!(SnapshotStore::encode(&state).unwrap(), SnapshotStore::encode(&decoded_state).unwrap());
        let control = state.control.unwrap();
        let ids = [1, 2, 3].map(NodeId);
        assert!(control.members.keys().copied().eq(ids));
        assert!(state.membership.membership().voter_ids().eq(ids));
        assert_eq!(control.level(), level::LEVEL_FLOOR);
        assert!(control.tokens.is_empty(), "all are used up");
        assert!(decoded_entries.has_member(NodeId(3)) && !decoded_entries.has_member(NodeId(4)));
    }
}
