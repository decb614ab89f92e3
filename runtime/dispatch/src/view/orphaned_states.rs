//! Finds shards whose state is damaged on this node's disk and that have no other replica. They stay
//! unavailable until an operator intervenes.

use shardloom_cluster::ClusterHandle;
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::map::ShardMap;

/// Maximum number of shards listed in the warning. The rest are only counted.
const LISTED_MAX: usize = 8;

/// Returns the damaged shards whose only replica is on this node.
pub(crate) fn find(cluster: &ClusterHandle, map: &ShardMap) -> Vec<ShardId> {
    let is_only_here = |shard: &ShardId| map.replicas(*shard).all(|replica| replica.node == cluster.me());
    cluster.log_ends().damaged().into_iter().filter(is_only_here).collect()
}

/// Returns the `status` warning for these shards.
pub(crate) fn warning(shards: &[ShardId]) -> Option<String> {
    let shard_names: Vec<String> = shards.iter().take(LISTED_MAX).map(ToString::to_string).collect();
    let suffix = if shards.len() > LISTED_MAX { " and others" } else { "" };
    (!shards.is_empty()).then(|| {
        format!(
            "the state of {} shard(s) is damaged on this node's disk, and no other node has a replica \
             ({}{suffix}). These shards are unavailable, but nothing was deleted. Put back any file that \
             the log names, restore a backup into a new cluster, or recover the remaining data with \
             `shardloom repair shards`. Before a repair, stop the node and run `shardloom salvage`, which may \
             still find the lost rows in the write-ahead log",
            shards.len(),
            shard_names.join(", ")
        )
    })
}
