//! The state of a model.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use super::message::{ModelMessage, NodeNumber};
use super::node::ModelNode;
use super::visited::FingerprintHasher;

/// The maximum number of nodes in a model.
pub(super) const NODES: usize = 4;

/// The maximum number of writes in a model.
pub(super) const WRITES: usize = 4;

/// An entry of the control log. The epoch of a proposal is its 1-based index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum ControlEntry {
    /// A proposal: the assignment (0 for the initial map, otherwise a 1-based index into the configuration's
    /// candidates) and the epoch that it builds on.
    Propose(u8, u8),
    Commit(u8),
}

/// The acknowledgements that clients have observed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(super) struct Observations {
    /// The position and epoch at which each write was first acknowledged, or 0 if it has not been.
    pub(super) ack_position_and_epoch: [(u8, u8); WRITES],
    /// The newest epoch with an acknowledgement.
    pub(super) newest_epoch: u8,
    /// The node that acknowledged writes in each epoch.
    pub(super) acked_by: Vec<(u8, NodeNumber)>,
    /// Whether a write was acknowledged in an epoch after one in a newer epoch, or two nodes acknowledged
    /// writes in the same epoch.
    pub(super) out_of_order: bool,
}

/// A state transition, as printed in a counterexample.
#[derive(Clone, Debug)]
#[expect(dead_code, reason = "shown by Debug in a counterexample")]
pub(super) enum Transition {
    Propose(u8),
    Commit(u8),
    Apply(NodeNumber),
    Recover(NodeNumber),
    Deliver(ModelMessage),
    Sync(NodeNumber),
    Crash(NodeNumber, usize, bool),
    Write(NodeNumber, u8),
    Acknowledge(NodeNumber),
    Truncate(NodeNumber),
    Learn(NodeNumber, u8),
    AcknowledgeSeal(NodeNumber),
    Renew(NodeNumber),
    Probe(NodeNumber, NodeNumber, u64),
}

/// A state of a model. States share the nodes and messages that they have in common.
#[derive(Clone, Debug)]
pub(super) struct ModelState {
    pub(super) log: Vec<ControlEntry>,
    pub(super) nodes: [Arc<ModelNode>; NODES],
    pub(super) net: Arc<Vec<ModelMessage>>,
    pub(super) observations: Observations,
    pub(super) proposals: u8,
    pub(super) writes: u8,
    pub(super) crashes: u8,
}

impl ModelState {
    pub(super) fn fingerprint(&self) -> u64 {
        let mut hasher = FingerprintHasher::new();
        self.log.hash(&mut hasher);
        for node in &self.nodes {
            node.hash(&mut hasher);
        }
        // The network is a set, so the hash must not depend on the order of messages.
        let hash_message = |message: &ModelMessage| {
            let mut hasher = FingerprintHasher::new();
            message.hash(&mut hasher);
            hasher.finish()
        };
        let sum = self.net.iter().fold(0_u64, |sum, message| sum.wrapping_add(hash_message(message)));
        sum.hash(&mut hasher);
        self.observations.hash(&mut hasher);
        [self.proposals, self.writes, self.crashes].hash(&mut hasher);
        hasher.finish()
    }

    pub(super) fn node(&self, id: NodeNumber) -> &ModelNode {
        &self.nodes[usize::from(id) - 1]
    }

    pub(super) fn node_mut(&mut self, id: NodeNumber) -> &mut ModelNode {
        Arc::make_mut(&mut self.nodes[usize::from(id) - 1])
    }

    pub(super) fn send(&mut self, message: ModelMessage) {
        if !self.net.contains(&message) {
            Arc::make_mut(&mut self.net).push(message);
        }
    }
}
