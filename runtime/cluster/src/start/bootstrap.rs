//! Bootstraps a new cluster that consists of this node.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use shardloom_sharding::ids::ClusterId;
use shardloom_transport::{ClusterCa, NodeCertificates, detect_expected_member};

use super::raft_group::RaftGroup;
use super::{ClusterOptions, StartMode};
use crate::ClusterError;
use crate::nodes::identity::{IdentityStore, random};
use shardloom_control::{Author, BootstrapConfig, ControlCommand, Member};

/// Checks that no cluster has a member at `address`. A node that returns with a new disk may still be
/// configured to bootstrap.
pub(super) async fn check_address_unclaimed(
    address: SocketAddr,
    listen: Duration,
) -> Result<(), ClusterError> {
    if listen.is_zero() {
        return Ok(());
    }
    tracing::info!(%address, ?listen,
        "checking whether an existing cluster expects a node at this address before bootstrapping"
    );
    match detect_expected_member(address, listen).await? {
        Some((cluster, node)) => Err(ClusterError::AddressInUseByMember { address, cluster, node }),
        None => Ok(()),
    }
}

/// Creates a single-node cluster, whose control log starts with its configuration. After a crash, calling
/// this again resumes where it stopped.
pub(super) async fn bootstrap_cluster(
    options: &ClusterOptions,
    group: &RaftGroup,
    identity: &IdentityStore,
    member: &Member,
) -> Result<NodeCertificates, ClusterError> {
    let raft_error = |error: &dyn std::fmt::Display| ClusterError::Raft { reason: error.to_string() };
    let StartMode::Bootstrap { shards, replicas, join_policy, admin_token, is_disposable } =
        &options.start_mode
    else {
        return Err(ClusterError::NoCluster);
    };
    let node = member.node;
    let is_initialized = group.raft.is_initialized().await.map_err(|error| raft_error(&error))?;
    if !is_initialized {
        let voters = BTreeMap::from([(node, openraft::EmptyNode::default())]);
        group.raft.initialize(voters).await.map_err(|error| raft_error(&error))?;
    }
    let id = if *is_disposable { ClusterId::disposable(random()?) } else { ClusterId(random()?) };
    let ca = ClusterCa::create(id)?;
    let bootstrap_config = BootstrapConfig {
        cluster: ca.cluster(),
        shard_count: *shards,
        replicas: *replicas,
        join_policy: *join_policy,
        ca_certificate: ca.certificate_pem().to_owned(),
        ca_key: ca.key_pem(),
        admin_token: *admin_token,
        founder: member.clone(),
    };
    let writer = group.writer();
    let write_result =
        writer.write(ControlCommand::Found(Box::new(bootstrap_config)).by(Author::Node(node))).await;
    write_result.map_err(|error| raft_error(&error))?;
    let applied = group.applied.read();
    let state = applied.control.as_ref().ok_or(ClusterError::NoCluster)?;
    let ca = ClusterCa::from_pem(state.ca_certificate(), state.ca_key())?;
    Ok(ca.sign(node, &identity.key()?.signing_request()?)?)
}
