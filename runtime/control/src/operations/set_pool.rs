//! Creates or changes a [pool](shardloom_sharding::pools). New shards are appended to the map without an
//! owner, and the leader then places them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use shardloom_protocol::layout::unknown_pool;
use shardloom_sharding::map::{REPLICAS_MAX, SHARD_COUNT_MAX};
use shardloom_sharding::pools::{POOLS_MAX, Pool, check_pool_name};

use crate::exclusions::{Labels, check_label_limits};
use crate::level::{FormatLevel, POOLS};
use crate::member::MembershipState;
use crate::operation::{ApplyContext, AuditSummary, Operation, plain_summary};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

/// A field that is `None` keeps its value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetPool {
    pub name: String,
    /// Whether to create the pool. Creating the same pool again succeeds, because a reply may be lost.
    pub is_new: bool,
    pub shard_count: Option<u32>,
    pub labels: Option<Labels>,
    /// 0 follows the cluster's setting.
    pub replicas: Option<u8>,
}

impl SetPool {
    /// Returns the pool with its new labels and replica count, and the number of shards to add.
    fn check(&self, state: &ControlState) -> Result<(Pool, u32), String> {
        let name = &self.name;
        check_pool_name(name)?;
        let existing = state.pools.get(name);
        let mut pool = existing.cloned().unwrap_or_default();
        pool.labels = self.labels.clone().unwrap_or(pool.labels);
        pool.replicas = self.replicas.or(pool.replicas).filter(|replicas| *replicas > 0);
        let (old_count, count) = (pool.shard_count(), self.shard_count.unwrap_or(pool.shard_count()));
        match existing {
            None if !self.is_new => return Err(unknown_pool(name)),
            None if state.pools.iter().len() >= POOLS_MAX => {
                return Err(format!("the cluster has reached its limit of {POOLS_MAX} pools"));
            }
            Some(existing) if self.is_new && (*existing != pool || count != old_count) => {
                return Err(format!(
                    "pool {name} already exists: change it with `shardloom pool set {name}`"
                ));
            }
            _ => {}
        }
        if count == 0 {
            return Err("a pool needs at least one shard".into());
        }
        let Some(added) = count.checked_sub(old_count) else {
            return Err(format!("pool {name} has {old_count} shards, and shards cannot be removed"));
        };
        let total = u64::from(state.pools.shard_count()) + u64::from(added);
        if total > u64::from(SHARD_COUNT_MAX) {
            return Err(format!(
                "the cluster would have {total} shards, over the limit of {SHARD_COUNT_MAX}"
            ));
        }
        if pool.replicas.is_some_and(|replicas| usize::from(replicas) > REPLICAS_MAX) {
            return Err(format!("a pool can have at most {REPLICAS_MAX} replicas"));
        }
        check_label_limits(&pool.labels).map_err(|error| error.to_string())?;
        let mut active = state.members.values().filter(|member| member.standing == MembershipState::Active);
        let needs_node = self.labels.is_some() || (added > 0 && !pool.labels.is_empty());
        if needs_node && !active.any(|member| member.capacity > 0 && pool.admits(&member.labels)) {
            return Err(format!(
                "no active node has the labels {}: start nodes with `--label KEY=VALUE` first (`shardloom nodes` \
                 lists labels)",
                describe(&pool.labels)
            ));
        }
        Ok((pool, added))
    }
}

fn describe(labels: &Labels) -> String {
    Vec::from_iter(labels.iter().map(|(key, value)| format!("{key}={value}"))).join(", ")
}

impl Operation for SetPool {
    fn level(&self) -> FormatLevel {
        POOLS
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        let (changed, added) = self.check(state).map_err(|reason| ControlRejection::BadSetting { reason })?;
        let pool = Arc::make_mut(&mut state.pools).append(&self.name, added);
        (pool.labels, pool.replicas) = (changed.labels, changed.replicas);
        context.changed = state.shards.add_shards(added);
        state.weights.resize(state.pools.shard_count() as usize, 1);
        Ok(ControlOutcome::Done)
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        let shards = self.shard_count.map(|count| format!("{count} shards"));
        let labels = self.labels.as_ref().map(|labels| format!("labels [{}]", describe(labels)));
        let replicas = self.replicas.map(|replicas| format!("{replicas} replicas"));
        let values = Vec::from_iter([shards, labels, replicas].into_iter().flatten()).join(", ");
        plain_summary(format!("{} pool {}: {values}", if self.is_new { "create" } else { "set" }, self.name))
    }
}
