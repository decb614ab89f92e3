//! Replaces a lost snapshot of the control state before Raft starts.
//!
//! If the control log is complete, replaying it rebuilds the state. Otherwise the node fetches the applied
//! state of another member. That state is committed, so it can come from any member that has reached the
//! start of the local log. The node keeps its vote, its log and its shard replicas.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use openraft::RaftLogReader;
use openraft::storage::RaftLogStorage;
use shardloom_protocol::envelope::{self, MessageKind};
use shardloom_sharding::ids::NodeId;
use shardloom_store::Wal;

use super::raft_group::adopt_vote;
use crate::ClusterError;
use crate::blocking::blocking;
use crate::control_log::limits::STATE_BYTES_CEILING;
use crate::nodes::identity::IdentityStore;
use crate::nodes::peers::Peers;
use crate::raft::wire::RaftRpc;
use crate::raft::{LogId, LogStore, SnapshotStore, Vote, transfer_time};

/// How long the node keeps trying before it exits. This is long enough for the others to restart with it.
const RETRY_WINDOW: Duration = Duration::from_secs(120);
/// The pause between two rounds of requests.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Ensures that the stored snapshot covers all entries that were purged from the control log. Fails if it
/// does not and no other member provides one.
pub(super) async fn ensure_snapshot(
    wal: &Wal,
    snapshots: &Arc<SnapshotStore>,
    identity: &IdentityStore,
    peers: &Peers,
) -> Result<(), ClusterError> {
    let mut log = LogStore::new(wal.clone(), Arc::default());
    let Some(purged_id) = log.purged().map_err(storage_error)? else { return Ok(()) };
    let store = snapshots.clone();
    if blocking(move || store.load()).await?.and_then(|state| state.last) >= Some(purged_id) {
        return Ok(());
    }
    if !identity.has_peers() {
        return Err(ClusterError::SnapshotLost { why: "no other member is known" });
    }
    tracing::warn!("control state snapshot is damaged or missing: fetching it from another member");
    peers.set_gossip(
        &identity.known_peers().into_iter().map(|(node, addresses)| (node, addresses.peer)).collect(),
    );
    let (last, bytes) = fetch(peers, purged_id).await?;

    // The snapshot may be from a term that this node has not seen. It must not follow an earlier leader.
    adopt_vote(wal, Vote::new(last.leader_id.term, last.leader_id.node_id)).await?;
    let local = log.try_get_log_entries(last.index..=last.index).await;
    let local = local.map_err(|error| log.read_failure(&error))?.pop().map(|entry| entry.log_id);
    if let Some(uncommitted) = local.filter(|local| *local != last) {
        log.truncate_from(uncommitted.index).await.map_err(storage_error)?;
    }
    let store = snapshots.clone();
    blocking(move || store.reserve_space(bytes.len()).and_then(|()| store.save(&bytes))).await?;
    if local != Some(last) {
        log.purge(last).await.map_err(storage_error)?;
    }
    tracing::info!(index = last.index, "fetched the control state snapshot");
    Ok(())
}

fn storage_error(error: std::io::Error) -> ClusterError {
    ClusterError::Raft { reason: error.to_string() }
}

/// Asks one member after another for a snapshot that reaches `purged_id`. Returns it with its last entry.
async fn fetch(peers: &Peers, purged_id: LogId) -> Result<(LogId, Bytes), ClusterError> {
    let started = Instant::now();
    while started.elapsed() < RETRY_WINDOW {
        for node in peers.known() {
            let Some(bytes) = request(peers, node).await else { continue };
            let (state, bytes) = blocking(move || (SnapshotStore::decode(&bytes), bytes)).await;
            if let Some(last) = state?.last.filter(|last| *last >= purged_id) {
                return Ok((last, bytes));
            }
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    Err(ClusterError::SnapshotLost { why: "no other member has sent a copy; start the other members first" })
}

async fn request(peers: &Peers, node: NodeId) -> Option<Bytes> {
    let body = envelope::encode(MessageKind::Raft, &RaftRpc::FetchSnapshot).ok()?;
    let reply = peers.fetch_bulk(node, body, transfer_time(STATE_BYTES_CEILING)).await;
    let reply = reply.inspect_err(|error| tracing::debug!(%node, %error, "cannot fetch a snapshot")).ok()?;
    envelope::decode::<Result<Bytes, String>>(MessageKind::RaftReply, &reply).ok()?.ok()
}
