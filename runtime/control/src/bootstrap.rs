//! The cluster properties that are fixed at bootstrap.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use shardloom_protocol::digest::Digest;
use shardloom_sharding::ids::{ClusterId, DiskId, NodeId};

use crate::member::{Addresses, Member, MembershipState};

/// Determines whether a node with a join token is added immediately, or waits for `shardloom node add`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JoinPolicy {
    /// A node with a valid token becomes a member immediately.
    Auto,
    /// A node with a valid token waits until an operator adds it.
    Manual,
}

/// The initial configuration of a cluster, which is the first entry of its control log.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootstrapConfig {
    pub cluster: ClusterId,
    /// The number of shards, which never changes.
    pub shard_count: u32,
    /// The number of replicas per shard, if there are enough nodes.
    pub replicas: u32,
    /// Whether a token is sufficient to join.
    pub join_policy: JoinPolicy,
    /// The certificate of the cluster's CA, in PEM format.
    pub ca_certificate: String,
    /// The key of the cluster's CA, in PEM format. Every leader signs with it. It is in the control log, and
    /// therefore on every node's disk.
    pub ca_key: String,
    /// Digest of the admin token.
    pub admin_token: Digest,
    /// The first member.
    pub founder: Member,
}

impl std::fmt::Debug for BootstrapConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The key must never reach a log.
        write!(f, "Founding {{ cluster: {}, shards: {} }}", self.cluster, self.shard_count)
    }
}

impl BootstrapConfig {
    /// Returns the configuration of a cluster with one node and four shards, for tests.
    pub fn example() -> BootstrapConfig {
        let address = |port| format!("127.0.0.1:{port}");
        BootstrapConfig {
            cluster: ClusterId(7),
            shard_count: 4,
            replicas: 3,
            join_policy: JoinPolicy::Auto,
            ca_certificate: String::new(),
            ca_key: String::new(),
            admin_token: Digest([0; 32]),
            founder: Member {
                node: NodeId(1),
                disk: DiskId(101),
                addresses: Addresses { http: address(1), peer: address(2), gossip: address(3) },
                zone: String::new(),
                capacity: 100,
                labels: BTreeMap::new(),
                standing: MembershipState::Active,
            },
        }
    }
}
