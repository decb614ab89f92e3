//! Chooses the layout that a restored workload gets, and determines how its keys move.

use std::collections::BTreeMap;

use shardloom_objects::reshard::KeyMovement;
use shardloom_protocol::layout::{Layout, LayoutRef, PoolLayout};
use shardloom_sharding::pools::Pools;

/// The pools of a backup, and those of the cluster that it is restored into.
pub(super) struct PoolChange {
    pub(super) old: Pools,
    pub(super) new: Pools,
}

impl PoolChange {
    /// Returns a saved workload's layout in the cluster.
    ///
    /// A known workload keeps its pools, so that a restore takes no data out of them. Any other
    /// keeps its number of shards in the pools that have at most grown, and uses all shards of the others.
    pub(super) fn adapt(&self, saved: LayoutRef<'_>, current: Option<&PoolLayout>) -> Layout {
        let rule = current.unwrap_or(saved.pools);
        let rule = PoolLayout { jurisdictions: saved.pools.jurisdictions, ..rule.clone() };
        let pools = rule.with_shard_counts(&self.new, |name, pool| match (current, self.old.get(name)) {
            (Some(current), _) => current.shard_count(name, pool),
            (None, Some(old)) if pool.ranges().starts_with(old.ranges()) => {
                saved.pools.shard_count(name, old)
            }
            (None, _) => pool.shard_count(),
        });
        Layout { shard_function: saved.shard_function, pools }
    }

    pub(super) fn movement(&self, old: LayoutRef<'_>, new: LayoutRef<'_>) -> KeyMovement {
        let by_key = || KeyMovement::ByKey { old: Box::new(old.to_layout()), new: Box::new(new.to_layout()) };
        if old.shard_function != new.shard_function || !old.pools.has_same_rule(new.pools) {
            return by_key();
        }
        let mut numbers = BTreeMap::new();
        for (name, old_pool) in self.old.iter().filter(|(name, _)| old.pools.may_use(name)) {
            let count = old.pools.shard_count(name, old_pool);
            let Some(pool) = self.new.get(name).filter(|pool| new.pools.shard_count(name, pool) == count)
            else {
                return by_key();
            };
            numbers.extend(old.pools.shards_in(name, old_pool).zip(pool.shards()));
        }
        if numbers.iter().all(|(old, new)| old == new) {
            KeyMovement::None
        } else {
            KeyMovement::Renumbered(numbers)
        }
    }
}
