//! The parts of a view that concern pools and reshards.

use std::sync::Arc;

use shardloom_cluster::mutation::Mutation;
use shardloom_control::admin_operations::{Reshard, ReshardPhase};
use shardloom_control::{ControlState, MembershipState};
use shardloom_protocol::operation::Operation;
use shardloom_sharding::ids::{NodeId, ShardId};
use shardloom_sharding::pools::{DEFAULT_POOL, Pool};

use super::View;

impl View {
    /// Returns the running reshard, if it pauses this workload.
    #[inline]
    pub fn reshard_of(&self, workload: &str) -> Option<&Arc<Reshard>> {
        self.reshard.as_ref().filter(|reshard| reshard.name == workload)
    }

    /// Returns whether an operation must wait for the end of a reshard. Messages that are in flight must
    /// arrive before the copy.
    #[inline]
    pub fn holds_for_reshard(&self, workload: &str, operation: &Operation, is_query: bool) -> bool {
        self.reshard_of(workload).is_some_and(|reshard| {
            !is_query
                && !Mutation::ReshardPause.is_active()
                && !(matches!(operation, Operation::Deliver(_)) && reshard.phase == ReshardPhase::Draining)
        })
    }

    /// Returns whether a reshard forbids every write to the workload's state.
    #[inline]
    pub fn is_sealed(&self, workload: &str) -> bool {
        self.reshard_of(workload).is_some_and(|reshard| {
            reshard.phase != ReshardPhase::Draining && !Mutation::ReshardPause.is_active()
        })
    }

    /// Returns whether a reshard has moved the workload's state since `activation`.
    #[inline]
    pub fn is_relocated_since(&self, workload: &str, activation: u64) -> bool {
        self.erasures.relocated.get(workload).is_some_and(|number| *number > activation)
    }

    /// Returns the shards that can have a workload's state, in ascending order.
    pub fn shards_of(&self, workload: &str) -> Vec<ShardId> {
        let deployed = self.workloads.get(workload).map(|workload| &workload.spec.pools);
        match deployed.or_else(|| self.undeployed_pools.get(workload)) {
            Some(layout) => layout.shards(&self.pools),
            None => self.pools.get(DEFAULT_POOL).into_iter().flat_map(Pool::shards).collect(),
        }
    }

    /// Returns the name of a shard's pool.
    pub fn pool_name(&self, shard: ShardId) -> &str {
        self.pools.of_shard(shard).map_or(DEFAULT_POOL, |(name, _)| name)
    }

    /// Returns a node that stores a shard although it has lost the labels of the shard's pool.
    pub fn replica_outside_pool(&self, shard: ShardId) -> Option<NodeId> {
        let (_, pool) = self.pools.of_shard(shard)?;
        let is_outside =
            |node: &NodeId| self.members.get(node).is_some_and(|member| !pool.admits(&member.labels));
        self.map.replicas(shard).map(|replica| replica.node).find(is_outside)
    }

    /// Returns the configured number of replicas of a shard.
    pub fn replicas_of(&self, shard: ShardId) -> u32 {
        self.pools.of_shard(shard).and_then(|(_, pool)| pool.replicas).map_or(self.replicas, u32::from)
    }

    /// Returns the number of a pool's shards that have a live owner.
    pub fn owned_count(&self, pool: &Pool) -> u32 {
        pool.shards().filter(|shard| self.map.owner(*shard).is_some() && !self.is_down(*shard)).count() as u32
    }
}

/// Warns about pools with too few nodes, and about replicas that have no node in their pool to move to.
pub(super) fn warnings(state: &ControlState) -> Vec<String> {
    let mut warnings = Vec::new();
    for (name, pool) in
        state.pools.iter().filter(|(_, pool)| !pool.labels.is_empty() || pool.replicas.is_some())
    {
        let members = state.members.values().filter(|member| pool.admits(&member.labels));
        let members = members.filter(|member| member.standing == MembershipState::Active);
        let reachable = members.filter(|member| !state.unreachable.contains(&member.node)).count();
        let replicas = usize::from(pool.replicas.unwrap_or(state.settings.replicas()));
        let labels =
            Vec::from_iter(pool.labels.iter().map(|(key, value)| format!(" --label {key}={value}"))).concat();
        if reachable < replicas {
            warnings.push(format!(
                "pool {name} needs {replicas} replicas, but has {reachable} reachable node(s), and its shards move to \
                 no others: start nodes{}{labels}, or see `shardloom pool set --help`",
                if labels.is_empty() { "" } else { " with" }
            ));
        }
        let is_outside = |node| state.members.get(&node).is_some_and(|member| !pool.admits(&member.labels));
        let map = state.shards.committed();
        let has_outside = |shard: &ShardId| map.replicas(*shard).any(|replica| is_outside(replica.node));
        if reachable < replicas
            && let count @ 1.. = pool.shards().filter(has_outside).count()
        {
            warnings
                .push(format!("{count} shard(s) of pool {name} remain on nodes that have lost its labels"));
        }
    }
    warnings
}
