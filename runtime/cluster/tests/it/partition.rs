//! A node that is partitioned from the others, and then reconnects.

use std::time::{Duration, Instant};

use shardloom_cluster::ClusterError;
use shardloom_cluster::nodes::join;
use shardloom_control::operations::RemoveMember;
use shardloom_control::{Author, ControlCommand};
use shardloom_sharding::ids::{Boot, ShardId};

use crate::many::SharedRuntimeCluster;
use crate::test_cluster::{settled_voters, until_some};

const SHARDS: u32 = 64;

async fn three_nodes() -> SharedRuntimeCluster {
    let mut cluster = SharedRuntimeCluster::new(SHARDS, 3);
    for _ in 0..3 {
        cluster.add_node().await;
    }
    cluster.until_balanced(&[0, 1, 2]).await;
    cluster
        .until("three voters", || match settled_voters(&cluster.handle(0)) {
            3 => Ok(()),
            voters => Err(format!("{voters} voters")),
        })
        .await;
    cluster
}

/// Asserts that the partitioned node has stopped serving every shard that the others serve. It is checked
/// after them.
fn assert_no_shard_served_twice(cluster: &SharedRuntimeCluster, isolated_node: usize, other_nodes: &[usize]) {
    for shard in (0..SHARDS).map(ShardId) {
        let is_served_elsewhere =
            other_nodes.iter().any(|index| cluster.handle(*index).serving().enter(shard).is_ok());
        if is_served_elsewhere {
            let enter_result = cluster.handle(isolated_node).serving().enter(shard);
            assert!(enter_result.is_err(), "shard {shard} is served by two nodes");
        }
    }
}

async fn partition_and_heal(cluster: &SharedRuntimeCluster, isolated_node: usize) {
    let other_nodes: Vec<usize> = (0..cluster.size()).filter(|index| *index != isolated_node).collect();
    let served_before = cluster.served_by(isolated_node);
    assert!(served_before > 0);
    cluster.cut(isolated_node);
    cluster
        .until("the others to serve every shard", || {
            assert_no_shard_served_twice(cluster, isolated_node, &other_nodes);
            let served_shards: usize = other_nodes.iter().map(|index| cluster.served_by(*index)).sum();
            if served_shards == SHARDS as usize {
                Ok(())
            } else {
                Err(format!("{served_shards} of {SHARDS}"))
            }
        })
        .await;
    assert!(!cluster.handle(isolated_node).serving().lease_live(), "a node that is cut off has no lease");
    assert_eq!(cluster.served_by(isolated_node), 0);

    cluster.heal(isolated_node);
    cluster
        .until("the node to be back with shards of its own", || {
            let all_nodes: Vec<usize> = (0..cluster.size()).collect();
            let served_shards: Vec<usize> = all_nodes.iter().map(|index| cluster.served_by(*index)).collect();
            let is_complete = served_shards.iter().sum::<usize>() == SHARDS as usize;
            if is_complete && served_shards[isolated_node] > 0 {
                Ok(())
            } else {
                Err(format!("{served_shards:?}"))
            }
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn partitioned_follower_stops_serving_and_recovers() {
    let mut cluster = three_nodes().await;
    let leader = cluster.leader(0).unwrap();
    partition_and_heal(&cluster, (leader + 1) % 3).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn partitioned_leader_stops_serving_and_recovers() {
    let mut cluster = three_nodes().await;
    let leader = cluster.leader(0).unwrap();
    partition_and_heal(&cluster, leader).await;
    assert_ne!(cluster.leader((leader + 1) % 3), None);
    cluster.stop_all().await;
}

/// How long the two sites are partitioned. A leader replaces unreachable voters after ten seconds.
const PARTITION_DURATION: Duration = Duration::from_secs(15);

#[tokio::test(flavor = "multi_thread")]
async fn minority_site_leader_has_no_lease() {
    let mut cluster = SharedRuntimeCluster::new(SHARDS, 3);
    for _ in 0..7 {
        cluster.add_node().await;
    }
    cluster
        .until("five voters", || match settled_voters(&cluster.handle(0)) {
            5 => Ok(()),
            voters => Err(format!("{voters} voters")),
        })
        .await;
    let leader = cluster.leader(0).unwrap();
    let voters = cluster.handle(leader).voters().into_iter().filter_map(|node| cluster.index_of(node));
    let other_voters: Vec<usize> = voters.filter(|index| *index != leader).collect();
    // The leader, one more voter and the two learners are four of seven nodes, but only two of five voters.
    let (smaller, larger): (Vec<usize>, Vec<usize>) =
        (0..cluster.size()).partition(|index| !other_voters[1..].contains(index));
    cluster.cut_between(&smaller, &larger);
    let with_lease = |index: &&usize| cluster.handle(**index).serving().lease_live();
    cluster
        .until("the leases of the smaller site to run out", || match smaller.iter().find(with_lease) {
            Some(index) => Err(format!("node {index} has one")),
            None => Ok(()),
        })
        .await;
    let started = Instant::now();
    cluster
        .until("the time to pass", || {
            assert_eq!(smaller.iter().find(with_lease), None, "a lease after {:?}", started.elapsed());
            if started.elapsed() > PARTITION_DURATION { Ok(()) } else { Err("it has not".to_owned()) }
        })
        .await;
    assert!(larger.iter().any(|index| cluster.leader(*index).is_some_and(|led_by| larger.contains(&led_by))));
    (0..cluster.size()).for_each(|index| cluster.heal(index));
    cluster.until_served(&(0..cluster.size()).collect::<Vec<_>>()).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn partitioned_node_learns_of_removal() {
    let mut cluster = three_nodes().await;
    let leader = cluster.leader(0).unwrap();
    let (isolated_node, other_nodes) = ((leader + 1) % 3, [leader, (leader + 2) % 3]);
    cluster.cut(isolated_node);
    cluster.until_served(&other_nodes).await;
    let node = cluster.handle(isolated_node).me();
    let removal =
        ControlCommand::RemoveMember(RemoveMember { node, force: true }).by(Author::Token("test".into()));
    cluster.handle(leader).write(removal).await.unwrap();
    cluster
        .until("the voters to be without it", || match cluster.handle(leader).voters() {
            voters if voters.contains(&node) => Err(format!("{voters:?}")),
            _ => Ok(()),
        })
        .await;
    cluster.heal(isolated_node);
    let failure = cluster.failed(isolated_node).await;
    assert!(matches!(failure, ClusterError::Removed { node: removed } if removed == node), "{failure}");
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn partitioned_leader_reports_no_false_removal() {
    let mut cluster = three_nodes().await;
    // New nodes join through the first node, so another node must be the leader.
    if cluster.leader(0) == Some(0) {
        cluster.handle(0).step_down().await.unwrap();
    }
    cluster
        .until("another to lead", || match cluster.leader(0) {
            Some(1..) => Ok(()),
            leader => Err(format!("{leader:?} leads")),
        })
        .await;
    let old_leader = cluster.leader(0).unwrap();
    let other_nodes: Vec<usize> = (0..3).filter(|index| *index != old_leader).collect();
    cluster.cut_between(&[old_leader], &other_nodes);
    cluster
        .until("a new leader", || match cluster.leader(0) {
            Some(leader) if leader != old_leader => Ok(()),
            leader => Err(format!("{leader:?} leads")),
        })
        .await;
    cluster.add_node().await;
    let newcomer = cluster.handle(3);
    // A node starts with the first entries of the log, which precede its own admission.
    let find_member = || newcomer.applied().read().control.as_ref()?.members.get(&newcomer.me()).cloned();
    let member = until_some("the new node to apply its admission", find_member).await;
    cluster.cut_between(&[3], &other_nodes);
    assert_eq!(
        cluster.leader(old_leader),
        Some(old_leader),
        "the old one does not know that it leads no more"
    );
    assert!(!join::was_removed(newcomer.peers(), &member, Boot(1)).await.unwrap());
    cluster.stop_all().await;
}
