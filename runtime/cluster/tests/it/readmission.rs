//! A node that lost its logs, and then crashed while it was rebuilding its control log.

use std::path::Path;
use std::sync::Arc;

use openraft::EntryPayload;
use openraft::storage::{RaftLogReader, RaftLogStorage};
use shardloom_cluster::formats::OutdatedSignal;
use shardloom_cluster::nodes::identity::{IdentityStore, LogStatus};
use shardloom_cluster::raft::{Entry, LogStore};
use shardloom_sharding::ids::ShardId;
use shardloom_store::{DataDir, DiskSpace, SpaceWatermarks, Wal, WalOptions};

use crate::test_cluster::{TestCluster, until};

const SHARDS: u32 = 4;

/// Returns the number of voters, if the entry is a membership that is not a joint configuration.
fn voter_count(entry: &Entry) -> Option<usize> {
    let EntryPayload::Membership(membership) = &entry.payload else { return None };
    (membership.get_joint_config().len() == 1).then(|| membership.voter_ids().count())
}

fn is_membership(entry: &Entry) -> bool {
    matches!(entry.payload, EntryPayload::Membership(_))
}

/// Truncates a node's control log just before the membership change that follows the first membership with
/// `voters` voters. This simulates a crash at that point of the rebuild. No node may be running, because a
/// leader remembers the progress of other logs. `is_readmitted` marks the node as readmitted.
async fn truncate_control_log(data: &Path, voters: usize, is_readmitted: bool) {
    let dir = DataDir::open(data).unwrap();
    let space = DiskSpace::open(data, SpaceWatermarks { low_bytes: 0, high_bytes: 0 }).unwrap();
    let mut identity = IdentityStore::open(&dir, &space).unwrap();
    let (wal, recovery) =
        Wal::open_after(&dir.join("wal"), WalOptions::default(), identity.last_boot(), None).unwrap();
    assert_eq!(identity.start(recovery.disk, recovery.boot).unwrap(), LogStatus::Kept);
    let mut log = LogStore::new(wal.clone(), Arc::new(OutdatedSignal::default()));
    let entries = log.try_get_log_entries(0..).await.unwrap();
    let membership_index = entries.iter().position(|entry| voter_count(entry) == Some(voters)).unwrap();
    let cut_index =
        membership_index + 1 + entries[membership_index + 1..].iter().position(is_membership).unwrap();
    log.truncate_after(Some(entries[cut_index - 1].log_id)).await.unwrap();
    log.save_committed(Some(entries[cut_index - 1].log_id)).await.unwrap();
    wal.close().unwrap();
    if is_readmitted {
        identity.record_rejoin(recovery.disk).unwrap();
    }
}

/// Returns three stopped nodes, the first of which lost its logs and was readmitted. Also returns the last
/// leader.
async fn with_readmitted_node() -> (TestCluster, usize) {
    let mut cluster = TestCluster::start(3, SHARDS).await;
    cluster.write(ShardId(0), 1, &[("key", Some("value"))]).await;
    cluster.kill(0).await;
    std::fs::remove_dir_all(cluster.data(0).join("wal")).unwrap();
    cluster.restart(0).await;
    cluster.wait_until_replicated().await;
    cluster.kill(0).await;
    until("another leads", || cluster.leader().is_some_and(|(leader, _)| leader != 0)).await;
    let (leader, _) = cluster.leader().unwrap();
    cluster.kill(1).await;
    cluster.kill(2).await;
    (cluster, leader)
}

#[tokio::test(flavor = "multi_thread")]
async fn stale_sole_voter_does_not_self_elect() {
    let (mut cluster, _) = with_readmitted_node().await;
    truncate_control_log(&cluster.data(0), 1, true).await;
    // Start it alone, so that it learns nothing new before it could elect itself.
    cluster.restart(0).await;
    cluster.restart(1).await;
    cluster.restart(2).await;
    cluster.wait_until_replicated().await;
    assert_eq!(cluster.read(ShardId(0), "key").await.as_deref(), Some(&b"value"[..]));
    until("all agree on a leader", || cluster.leader().is_some()).await;
    let old_leader = cluster.leader();
    // It may vote from now on. With the third node down, one of the remaining two must become the leader with
    // the other's vote.
    let (leader, term) = old_leader.unwrap();
    cluster.kill(leader).await;
    until("another leads", || cluster.leader().is_some_and(|(_, next)| next > term)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn readmitted_node_elects_no_stale_leader() {
    let (mut cluster, up_to_date) = with_readmitted_node().await;
    let lagging_node = 3 - up_to_date;
    // Together, these two would be a majority of the three voters that they know of.
    truncate_control_log(&cluster.data(0), 3, true).await;
    truncate_control_log(&cluster.data(lagging_node), 3, false).await;
    cluster.restart(0).await;
    cluster.restart(lagging_node).await;
    let initial_term = cluster.term(lagging_node);
    until("three elections in vain", || cluster.term(lagging_node).0 >= initial_term.0 + 3).await;
    assert_eq!(cluster.leader(), None);
    cluster.restart(up_to_date).await;
    cluster.wait_until_replicated().await;
    assert_eq!(cluster.read(ShardId(0), "key").await.as_deref(), Some(&b"value"[..]));
}
