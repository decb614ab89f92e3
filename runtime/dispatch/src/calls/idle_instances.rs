//! Offers the idle instances of a node's shards for eviction.

use std::time::Instant;

use shardloom_host::IdleInstances;

use super::slots::ShardSlots;
use super::task::instances::EVICTION_DIVISOR;

impl IdleInstances for ShardSlots {
    fn are_stateless(&self) -> bool {
        false
    }

    fn list(&self, times: &mut Vec<Instant>) {
        self.context.instances.list_idle(times);
        self.context.residents.list_idle(times);
    }

    fn drop_until(&self, time: Instant) {
        let count = self.context.instances.drop_until(time) + self.context.residents.drop_until(time);
        self.context.metrics.instances_evicted.inc_by(count as u64);
        self.stop_tasks_until(self.stamp(time));
    }

    /// A shard task drops its instance when it next runs, and an instance with timeouts needs a flush first.
    fn release_others(&self) -> bool {
        if self.stop_oldest_tasks(|idle_count| idle_count / EVICTION_DIVISOR) {
            return true;
        }
        self.context.residents.evict(EVICTION_DIVISOR);
        self.context.cluster.flush_holds().request_flush();
        self.context.residents.count() > 0
    }
}
