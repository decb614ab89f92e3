//! Tests for lookups and validation in the shard map.

use std::collections::BTreeSet;

use proptest::prelude::*;
use shardloom_sharding::ids::{DiskId, Epoch, NodeId, Replica, ShardId};
use shardloom_sharding::map::{AssignError, ShardMap, StaleEpoch};
use shardloom_sharding::map_codec::{decode_map, encode_map};

fn replica(node: u64) -> Replica {
    Replica { node: NodeId(node), disk: DiskId(node + 100) }
}

fn replicas(nodes: &[u64]) -> Vec<Replica> {
    nodes.iter().map(|node| replica(*node)).collect()
}

proptest! {
    #[test]
    fn changed_shards_are_found(
        shard_count in 1..300u32,
        assigned in prop::collection::vec(any::<u32>(), 0..40),
        earlier_count in 0..40usize,
    ) {
        let mut map = ShardMap::new(shard_count);
        let (mut earlier, mut expected) = (map.clone(), BTreeSet::new());
        for (index, shard) in assigned.iter().map(|number| ShardId(number % shard_count)).enumerate() {
            if index == earlier_count {
                (earlier, expected) = (decode_map(&encode_map(&map)).unwrap(), BTreeSet::new());
                prop_assert_eq!(earlier.newest_epoch(), map.newest_epoch());
            }
            map.assign(shard, Epoch(index as u64 + 1), Some(NodeId(1)), &replicas(&[1])).unwrap();
            expected.insert(shard);
        }
        prop_assert_eq!(map.changed_since(&earlier).collect::<Vec<_>>(), Vec::from_iter(expected));
        prop_assert_eq!(map.newest_epoch(), Epoch(assigned.len() as u64));
    }
}

#[test]
fn lookup_requires_current_epoch() {
    let mut map = ShardMap::new(4);
    map.assign(ShardId(2), Epoch(7), Some(NodeId(1)), &replicas(&[1, 2])).unwrap();
    assert_eq!(map.lookup(ShardId(2), Epoch(7)), Ok(NodeId(1)));
    for epoch in [0, 6, 8] {
        assert_eq!(map.lookup(ShardId(2), Epoch(epoch)), Err(StaleEpoch { current: Epoch(7) }));
    }
    assert_eq!(map.lookup(ShardId(1), Epoch(0)), Err(StaleEpoch { current: Epoch(0) }), "it was never set");
    assert_eq!(
        map.lookup(ShardId(4), Epoch(7)),
        Err(StaleEpoch { current: Epoch(0) }),
        "there is no such shard"
    );
}

#[test]
fn replica_order_is_canonical() {
    let mut map = ShardMap::new(1);
    map.assign(ShardId(0), Epoch(1), Some(NodeId(5)), &replicas(&[9, 5, 1])).unwrap();
    let nodes: Vec<u64> = map.replicas(ShardId(0)).map(|replica| replica.node.0).collect();
    assert_eq!(nodes, [5, 1, 9]);
    assert_eq!(map.owner_replica(ShardId(0)), Some(replica(5)));
}

#[test]
fn counts_follow_assignments() {
    let mut map = ShardMap::new(3);
    for shard in map.shards() {
        map.assign(shard, Epoch(1), Some(NodeId(1)), &replicas(&[1, 2])).unwrap();
    }
    map.assign(ShardId(0), Epoch(2), Some(NodeId(2)), &replicas(&[2, 3])).unwrap();
    assert_eq!([1, 2, 3, 4].map(|node| map.owned(NodeId(node))), [2, 1, 0, 0]);
    assert_eq!(map.holders().iter().map(|holder| holder.held).collect::<Vec<_>>(), [2, 3, 1]);
    for shard in map.shards() {
        map.assign(shard, Epoch(3), Some(NodeId(4)), &replicas(&[4])).unwrap();
    }
    assert_eq!(map.holders().len(), 1, "who has nothing any more is forgotten");
}

#[test]
fn replica_table_does_not_leak() {
    let mut map = ShardMap::new(2);
    for round in 0..100_000 {
        let shard = ShardId((round % 2) as u32);
        map.assign(shard, Epoch(round), Some(NodeId(round)), &replicas(&[round])).unwrap();
    }
    assert_eq!(map.holders().len(), 2);
}

#[test]
fn invalid_assignment_changes_nothing() {
    let mut map = ShardMap::new(2);
    map.assign(ShardId(0), Epoch(1), Some(NodeId(1)), &replicas(&[1, 2])).unwrap();
    let before = map.clone();
    let shard = ShardId(0);
    let mut assign_error =
        |shard, owner, replicas: &[Replica]| map.assign(shard, Epoch(2), owner, replicas).unwrap_err();

    let unknown = assign_error(ShardId(2), None, &[]);
    assert_eq!(unknown, AssignError::UnknownShard { shard: ShardId(2), shard_count: 2 });
    let no_replica = assign_error(shard, Some(NodeId(3)), &replicas(&[1, 2]));
    assert_eq!(no_replica, AssignError::OwnerWithoutReplica { shard, owner: NodeId(3) });
    let too_many_error = assign_error(shard, None, &replicas(&[1, 2, 3, 4, 5, 6]));
    assert_eq!(too_many_error, AssignError::TooManyReplicas { shard, replicas: 6 });
    let other_disk = Replica { disk: DiskId(0), ..replica(1) };
    let duplicate_error = assign_error(shard, None, &[replica(1), replica(2), other_disk]);
    assert_eq!(duplicate_error, AssignError::TwoReplicasOnNode { shard, node: NodeId(1) });
    assert_eq!(map, before);
}
