//! Polls a cluster's shard map, and counts its changes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::Result;
use shardloom_api::shards::Shard;
use shardloom_harness::cluster::Cluster;

/// The interval at which the shard map is polled.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The last observed shard map, and its changes so far.
pub(super) struct ShardMapWatcher {
    pub(super) started: Instant,
    rows: Vec<ShardPlacement>,
    /// The number of changes to each shard.
    pub(super) changes: BTreeMap<usize, u32>,
    /// The shard of each new replica.
    pub(super) copied_shards: Vec<usize>,
    pub(super) last_change: Instant,
}

#[derive(Clone, PartialEq)]
struct ShardPlacement {
    owner: String,
    replicas: BTreeSet<String>,
    epoch: u64,
}

impl ShardMapWatcher {
    pub(super) fn start(cluster: &Cluster) -> Result<ShardMapWatcher> {
        let started = Instant::now();
        Ok(ShardMapWatcher {
            started,
            rows: rows(cluster)?,
            changes: BTreeMap::new(),
            copied_shards: Vec::new(),
            last_change: started,
        })
    }

    pub(super) fn poll(&mut self, cluster: &Cluster) -> Result<()> {
        let rows = rows(cluster)?;
        for (shard, (old, new)) in self.rows.iter().zip(&rows).enumerate() {
            if old != new {
                *self.changes.entry(shard).or_default() += 1;
                self.copied_shards.extend(new.replicas.difference(&old.replicas).map(|_| shard));
                self.last_change = Instant::now();
            }
        }
        self.rows = rows;
        Ok(())
    }

    pub(super) fn moved_twice(&self) -> usize {
        self.changes.values().filter(|changes| **changes > 1).count()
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
