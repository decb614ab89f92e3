//! Queries about the progress of a certificate rotation.

use shardloom_sharding::ids::NodeId;

use crate::certificates::{Rotation, RotationPhase};
use crate::outcome::ControlRejection;
use crate::state::ControlState;

impl ControlState {
    /// Returns the certificate of the current CA.
    pub fn ca_certificate(&self) -> &str {
        let in_force = self.certificates.in_force.as_ref();
        in_force.map_or(&self.founding.ca_certificate, |authority| &authority.certificate)
    }

    /// Returns the key of the current CA.
    pub fn ca_key(&self) -> &str {
        self.certificates.in_force.as_ref().map_or(&self.founding.ca_key, |authority| &authority.key)
    }

    /// Returns the members that have not yet confirmed the current phase of the rotation.
    pub fn rotation_unconfirmed_members(&self) -> Vec<NodeId> {
        let Some(rotation) = &self.certificates.rotation else { return Vec::new() };
        // A node that joined after the old CA stopped signing has nothing to retire.
        let must_confirm = |node: &NodeId| {
            rotation.phase != RotationPhase::Retire || self.certificates.shown.contains_key(node)
        };
        let members = self.members.keys().filter(|node| must_confirm(node));
        members.filter(|node| !rotation.confirmed.contains_key(node)).copied().collect()
    }

    /// Checks that nodes can join, and that join tokens can be created. Fails while nodes are switching to
    /// new certificates, because a new node could not talk to all of them.
    pub fn check_not_switching_certificates(&self) -> Result<(), ControlRejection> {
        match &self.certificates.rotation {
            Some(Rotation { phase: RotationPhase::Switch, .. }) => Err(rotation_rejection(
                "nodes cannot join while the cluster is switching to new certificates: try again when \
                 `shardloom certificates` shows that all nodes have switched",
            )),
            _ => Ok(()),
        }
    }

    /// Drops the certificate records of a removed member.
    pub(crate) fn forget_certificate(&mut self, node: NodeId) {
        self.certificates.shown.remove(&node);
        if let Some(rotation) = &mut self.certificates.rotation {
            rotation.confirmed.remove(&node);
        }
    }
}

/// Returns a rejection that is caused by a certificate rotation.
pub(crate) fn rotation_rejection(reason: &str) -> ControlRejection {
    ControlRejection::Rotation { reason: reason.to_owned() }
}
