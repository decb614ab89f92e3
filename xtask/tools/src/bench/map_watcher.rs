//! Polls a cluster's shard map, and counts its changes.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;
use shardloom_api::shards::Shard;
use shardloom_harness::cluster::Cluster;

/// The interval at which the shard map is polled.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The last observed shard map, and its changes so far.
pub(super) struct ShardMapWatcher {
    rows: Vec<ShardPlacement>,
    pub(super) changed_shards: BTreeSet<usize>,
    /// The shard of each new replica.
    pub(super) copied_shards: Vec<usize>,
}

#[derive(Clone, PartialEq)]
struct ShardPlacement {
    owner: String,
    replicas: BTreeSet<String>,
    epoch: u64,
}

impl ShardMapWatcher {
    pub(super) fn start(cluster: &Cluster) -> Result<ShardMapWatcher> {
        Ok(ShardMapWatcher {
            rows: rows(cluster)?,
            changed_shards: BTreeSet::new(),
            copied_shards: Vec::new(),
        })
    }

    pub(super) fn poll(&mut self, cluster: &Cluster) -> Result<()> {
        let rows = rows(cluster)?;
        for (shard, (old, new)) in self.rows.iter().zip(&rows).enumerate() {
            if old != new {
                self.changed_shards.insert(shard);
                self.copied_shards.extend(new.replicas.difference(&old.replicas).map(|_| shard));
            }
        }
        self.rows = rows;
        Ok(())
    }
}

fn rows(cluster: &Cluster) -> Result<Vec<ShardPlacement>> {
    let shards = cluster.shards(cluster.first_running()?)?;
    let row = |shard: Shard| ShardPlacement {
        owner: shard.owner.unwrap_or_default(),
        replicas: shard.replicas.into_iter().collect(),
        epoch: shard.epoch,
    };
    Ok(shards.into_iter().map(row).collect())
}
