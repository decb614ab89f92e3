//! Joins or rejoins the cluster during startup.

use std::collections::BTreeMap;

use shardloom_sharding::ids::{Boot, NodeId};
use shardloom_transport::{NodeIdentity, PeerNet};

use super::storage::{NodeStorage, OpenedStorage};
use super::{ClusterOptions, StartMode, local_member, raft_group};
use crate::ClusterError;
use crate::blocking::blocking;
use crate::nodes::identity::{IdentityStore, LogStatus};
use crate::nodes::join;
use crate::nodes::peers::Peers;
use crate::raft::acknowledged;
use crate::raft::{LogId, SnapshotStore};
use shardloom_control::{Addresses, Member};

/// Opens the databases. If their logs were lost, first waits for the cluster to readmit this node, and fails
/// if it does not.
pub(super) async fn open_databases(
    options: &ClusterOptions,
    mut storage: NodeStorage,
    peers: &Peers,
    cache_bytes: u64,
) -> Result<OpenedStorage, ClusterError> {
    if storage.logs == LogStatus::Kept {
        return blocking(move || storage.open_databases(cache_bytes)).await;
    }
    let (node, disk) = (storage.identity.node(), storage.recovery.disk);
    tracing::error!(%node, %disk,
        "this node has lost its logs and is inactive until the cluster readmits it"
    );
    let known_peers = storage.identity.known_peers().into_iter();
    peers.set_gossip(&known_peers.map(|(node, addresses)| (node, addresses.peer)).collect());
    let vote = join::rejoin(peers, &local_member(options, node, disk), storage.recovery.boot).await?;
    tracing::warn!(%node, %disk, "readmitted to the cluster; rebuilding all data from the other members");
    raft_group::adopt_vote(&storage.wal, vote).await?;
    blocking(move || {
        storage.reset_after_readmission()?;
        storage.open_databases(cache_bytes)
    })
    .await
}

/// Makes the node known to the cluster. A member announces its address, and checks that its control log has
/// every entry that it has acknowledged. An unjoined node joins, if it is configured to. Fails if the cluster
/// rejects the node, or if the log is an older copy.
pub(super) async fn become_reachable(
    options: &ClusterOptions,
    identity: &mut IdentityStore,
    net: &PeerNet,
    peers: &Peers,
    snapshots: &SnapshotStore,
    member: &Member,
    (boot, log_end): (Boot, Option<LogId>),
) -> Result<(), ClusterError> {
    if identity.cluster().is_some() {
        let mut peer_addresses: BTreeMap<NodeId, String> =
            identity.known_peers().into_iter().map(|(node, addresses)| (node, addresses.peer)).collect();
        let snapshot = snapshots.load()?.unwrap_or_default();
        // A snapshot that has just been received may be ahead of the log.
        let newest = log_end.max(snapshot.last);
        if let Some(state) = snapshot.control {
            for other in state.members.values() {
                peer_addresses.entry(other.node).or_insert_with(|| other.addresses.peer.clone());
            }
        }
        peer_addresses.remove(&member.node);
        peers.set_gossip(&peer_addresses);
        let acknowledged_request = acknowledged::query_peers(peers, member.disk);
        let (attach_result, acknowledged) =
            tokio::join!(join::attach(peers, member, boot), acknowledged_request);
        attach_result?;
        if newest < acknowledged {
            tracing::error!(
                ?newest,
                ?acknowledged,
                "Raft log is missing entries that this node has acknowledged"
            );
            return Err(ClusterError::OldCopy { data: options.data.clone() });
        }
        return Ok(());
    }
    if let StartMode::Join { addresses, token } = &options.start_mode {
        let (certificates, joined) =
            join::join(net, &identity.key()?, token, addresses, member, options.join_backoff).await?;
        let other_members: BTreeMap<NodeId, Addresses> =
            joined.members.into_iter().map(|other| (other.node, other.addresses)).collect();
        identity.save_peers(&other_members)?;
        let node_identity: NodeIdentity = identity.become_member(certificates)?;
        net.set_identity(&node_identity)?;
        peers
            .set_gossip(&other_members.into_iter().map(|(node, addresses)| (node, addresses.peer)).collect());
        tracing::info!(cluster = %joined.cluster, node = %member.node, "joined");
    }
    Ok(())
}
