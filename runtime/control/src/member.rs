//! Members of the cluster.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use shardloom_protocol::digest::Digest;
use shardloom_sharding::ids::{DiskId, NodeId};

use crate::level::FormatLevel;

/// A member's status, as set by operators. It does not record liveness, which leases track.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MembershipState {
    /// The node has joined, and is waiting for an operator to add it.
    Pending,
    /// The node may own shards and hold replicas.
    Active,
    /// The node is giving up all shards and replicas, so that it can be removed.
    Draining,
}

impl MembershipState {
    /// Returns the format level that this status requires.
    pub(crate) fn level(self) -> FormatLevel {
        match self {
            MembershipState::Pending | MembershipState::Active | MembershipState::Draining => FormatLevel(1),
        }
    }
}

/// The addresses (host:port) at which others reach a node's services.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Addresses {
    /// HTTP, for clients.
    pub http: String,
    /// QUIC, for the other nodes.
    pub peer: String,
    /// Gossip over UDP.
    pub gossip: String,
}

/// A cluster member, as it described itself when it joined or last started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub node: NodeId,
    /// The disk that holds the node's replicas.
    pub disk: DiskId,
    pub addresses: Addresses,
    /// The failure domain. Replicas are spread across zones if there is more than one.
    pub zone: String,
    /// The load that the node can handle, relative to the other nodes.
    pub capacity: u32,
    /// Free-form labels.
    pub labels: BTreeMap<String, String>,
    /// The status set by operators.
    pub standing: MembershipState,
}

/// A joining node, with the credentials that identify it if it retries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinMember {
    pub member: Member,
    pub by: JoinCredentials,
}

/// The credentials that a node joined with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinCredentials {
    /// The digest of the join token's secret.
    pub token: Digest,
    /// The digest of the node's public key.
    pub key: Digest,
}

/// The join credentials of members that may have to retry because the reply to their first request was lost.
pub type JoinRecords = BTreeMap<NodeId, JoinCredentials>;
