//! Discovery and bootstrap with a shared secret. Nodes that start together form one cluster, and later nodes
//! join it. No join token has to be distributed.
//!
//! | file | |
//! |---|---|
//! | `messages` | requests and responses |
//! | `first_entries` | the value to agree on: the first entries of the control log |
//! | `record` | a node's promises, persisted on disk |
//! | `sighting` | the record that a cluster exists |
//! | `unjoined` | an unjoined node's handling of requests |
//! | `rounds` | an unjoined node's polling of its peers, until a cluster exists |
//! | `responder` | a member's handling of requests |
//!
//! [`shardloom_sharding::bootstrap`] implements the agreement protocol.

pub(crate) mod first_entries;
pub(crate) mod messages;
mod record;
pub(crate) mod responder;
pub(crate) mod rounds;
pub(crate) mod sighting;
pub(crate) mod unjoined;

use std::fmt;
use std::sync::Arc;

use shardloom_control::JoinPolicy;
use shardloom_discovery::{SeedResolver, SeedSource};
use shardloom_protocol::digest::Digest;
use shardloom_transport::SharedSecret;

use crate::ClusterError;

/// Discovery settings.
#[derive(Clone)]
pub struct DiscoveryConfig {
    /// The secret shared by all nodes.
    pub secret: String,
    /// Sources of peer addresses.
    pub seeds: Arc<SeedResolver>,
    /// The number of nodes required to bootstrap. Must be more than half of all nodes that start without a
    /// cluster.
    pub expect: usize,
    /// The parameters of the new cluster.
    pub plan: BootstrapPlan,
}

/// The parameters fixed at bootstrap.
#[derive(Clone, Copy, Debug)]
pub struct BootstrapPlan {
    /// The number of shards, which can never change.
    pub shards: u32,
    /// Replicas per shard, given enough nodes.
    pub replicas: u32,
    /// Whether the secret or a token is sufficient to join later.
    pub join_policy: JoinPolicy,
    /// Digest of the admin token.
    pub admin_token: Digest,
}

impl DiscoveryConfig {
    /// Creates a configuration for discovering nodes that share `secret` at `seeds`. Seeds without a port use
    /// `port`, this node's peer port. Fails if the secret is invalid.
    pub fn new(
        secret: String,
        seeds: Vec<SeedSource>,
        port: u16,
        expect: usize,
        plan: BootstrapPlan,
    ) -> Result<DiscoveryConfig, ClusterError> {
        let group = SharedSecret::derive(&secret)?.token().cluster().to_string();
        Ok(DiscoveryConfig { secret, seeds: Arc::new(SeedResolver::new(seeds, port, &group)), expect, plan })
    }
}

/// Never prints the secret.
impl fmt::Debug for DiscoveryConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Meeting").field("expect", &self.expect).finish_non_exhaustive()
    }
}
