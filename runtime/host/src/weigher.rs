//! Runs weighers, which map shard loads to weights. Each run is fuel-metered and uses a fresh instance.

use std::collections::BTreeMap;
use std::fmt;

use shardloom_protocol::digest::Digest;
use shardloom_sharding::plan::WEIGHT_MAX;
use wasmtime::component::{Component, HasSelf};
use wasmtime::{Engine, Store};

use crate::bindings::shard_pools::shardloom::shard::shard_pools;
use crate::bindings::shard_weigher_v2::shardloom::shard::load_report::WorkloadReport;
use crate::bindings::{shard_weigher as wit, shard_weigher_v2 as wit_v2};
use crate::limiter::StoreLimiter;
use crate::options::HostOptions;
use crate::pure::{self, PureComponentError};
use crate::stop::LimitHit;
use crate::world::{SHARD_POOLS, WEIGH_SHARDS};

/// The fuel after which a weigher yields its thread, which is about a millisecond's worth.
const YIELD_FUEL: u64 = 500_000;

/// The fuel that a run gets at least for each shard and workload in its input. The TypeScript and Python
/// templates need up to 45,000, mostly to receive the input.
const FUEL_PER_REPORT: u64 = 100_000;
/// Likewise for memory, in bytes. Those templates need about a quarter of this.
const MEMORY_BYTES_PER_REPORT: u64 = 2 << 10;

/// A linked weigher. Cheap to clone.
#[derive(Clone)]
pub struct Weigher {
    digest: Digest,
    engine: Engine,
    pre: WeigherPre,
    fuel: u64,
    imports_pools: bool,
}

/// The data in a weigher's store.
struct WeigherData {
    limiter: StoreLimiter,
    /// The pool of each shard. Empty unless the weigher imports `shard-pools`.
    pools: BTreeMap<u32, String>,
}

impl shard_pools::Host for WeigherData {
    fn pool_of(&mut self, shard: u32) -> Option<String> {
        self.pools.get(&shard).cloned()
    }
}

/// A linked component, by the version of its interface.
#[derive(Clone)]
enum WeigherPre {
    V1(wit::ShardWeigherPre<WeigherData>),
    V2(wit_v2::ShardWeigherV2Pre<WeigherData>),
}

/// Maximum bytes retained of a weigher's error message, which is replicated to every node through the control
/// log.
const ERROR_BYTES_MAX: usize = 1 << 10;

/// The load of one shard across all workloads, smoothed over a few seconds.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ShardLoad {
    pub shard: u32,
    /// The name of the shard's pool.
    pub pool: String,
    pub calls_per_second: f64,
    /// The part of the calls that changed state.
    pub writes_per_second: f64,
    /// Milliseconds of CPU time per second.
    pub busy_ms_per_second: f64,
    /// The size of the shard's state.
    pub state_bytes: u64,
    /// The number of queued requests.
    pub queue_depth: u32,
    /// The current weight.
    pub weight: u32,
    /// Sorted by name.
    pub workloads: Vec<WorkloadLoad>,
}

/// One workload's part of a shard's load.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct WorkloadLoad {
    pub name: String,
    pub reads_per_second: f64,
    pub writes_per_second: f64,
    pub cpu_ms_per_second: f64,
    pub state_bytes: u64,
}

/// The reason why a weigher returned no weights. The previous weights stay in effect.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WeigherError {
    /// The weigher ran out of fuel.
    #[error("the weigher ran out of fuel ({0} units)")]
    Fuel(u64),
    /// The weigher exceeded a limit.
    #[error("the weigher exceeded a limit: {0}")]
    Limit(LimitHit),
    /// The weigher trapped.
    #[error("the weigher trapped: {0}")]
    Trap(String),
    /// The weigher returned an error with this message.
    #[error("the weigher returned an error: {0}")]
    Rejected(String),
    /// The number of weights differs from the number of shards.
    #[error("the weigher returned {weights} weights for {shards} shards")]
    Length {
        /// The number of weights returned.
        weights: usize,
        /// The number of weights expected.
        shards: usize,
    },
    /// A weight exceeds the planner's maximum.
    #[error("the weigher returned weight {weight} for shard {shard}; the maximum is {WEIGHT_MAX}")]
    Range {
        /// The first such shard.
        shard: u32,
        /// The weight of that shard.
        weight: u32,
    },
}

impl Weigher {
    /// Links a component. Fails if its types do not match the world.
    pub(crate) fn new(
        digest: Digest,
        engine: &Engine,
        component: &Component,
        options: &HostOptions,
    ) -> wasmtime::Result<Weigher> {
        let mut linker = pure::linker::<WeigherData>(engine)?;
        shard_pools::add_to_linker::<WeigherData, HasSelf<WeigherData>>(&mut linker, |data| data)?;
        let linked = linker.instantiate_pre(component)?;
        let component_type = component.component_type();
        let imports_pools = component_type.imports(engine).any(|(name, _)| name.starts_with(SHARD_POOLS));
        let pre = match component.get_export_index(None, WEIGH_SHARDS) {
            Some(_) => WeigherPre::V2(wit_v2::ShardWeigherV2Pre::new(linked)?),
            None => WeigherPre::V1(wit::ShardWeigherPre::new(linked)?),
        };
        Ok(Weigher { digest, engine: engine.clone(), pre, fuel: options.weigher_fuel, imports_pools })
    }

    /// Returns whether the weigher receives a configuration and the load of each workload.
    pub fn is_v2(&self) -> bool {
        matches!(self.pre, WeigherPre::V2(_))
    }

    /// Returns whether the weigher can look up the pools of shards.
    pub fn imports_pools(&self) -> bool {
        self.imports_pools
    }

    pub fn digest(&self) -> &Digest {
        &self.digest
    }

    /// Returns one weight per load, in the same order. Yields the thread periodically.
    ///
    /// # Cancel safety
    /// Dropping the future aborts the run.
    pub async fn weigh(
        &self,
        loads: &[ShardLoad],
        config: &BTreeMap<String, String>,
    ) -> Result<Vec<u32>, WeigherError> {
        let reports: u64 = loads.iter().map(|load| 1 + load.workloads.len() as u64).sum();
        let fuel = self.fuel.max(reports * FUEL_PER_REPORT);
        let pools = match self.imports_pools {
            true => loads.iter().map(|load| (load.shard, load.pool.clone())).collect(),
            false => BTreeMap::new(),
        };
        let create_data = move |limiter| WeigherData { limiter, pools };
        let memory_bytes = reports * MEMORY_BYTES_PER_REPORT;
        let mut store =
            pure::store_with_data::<WeigherData>(&self.engine, fuel, memory_bytes, create_data, |data| {
                &mut data.limiter
            })
            .and_then(|mut store| store.fuel_async_yield_interval(Some(YIELD_FUEL)).map(|()| store))
            .map_err(|error| WeigherError::Trap(error.to_string()))?;
        let weights = match self.call(&mut store, loads, config).await {
            Ok(result) => result.map_err(rejected)?,
            Err(error) => return Err(Self::classify_error(&error, &store.data().limiter, fuel)),
        };
        if weights.len() != loads.len() {
            return Err(WeigherError::Length { weights: weights.len(), shards: loads.len() });
        }
        match loads.iter().zip(&weights).find(|(_, weight)| **weight > WEIGHT_MAX) {
            Some((load, weight)) => Err(WeigherError::Range { shard: load.shard, weight: *weight }),
            None => Ok(weights),
        }
    }

    async fn call(
        &self,
        store: &mut Store<WeigherData>,
        loads: &[ShardLoad],
        config: &BTreeMap<String, String>,
    ) -> wasmtime::Result<Result<Vec<u32>, String>> {
        match &self.pre {
            WeigherPre::V1(pre) => {
                let loads: Vec<wit::ShardLoad> = loads.iter().map(Into::into).collect();
                pre.instantiate_async(&mut *store).await?.call_weigh(store, &loads).await
            }
            WeigherPre::V2(pre) => {
                let shards: Vec<wit_v2::ShardReport> = loads.iter().map(Into::into).collect();
                let config: Vec<(String, String)> = config.clone().into_iter().collect();
                pre.instantiate_async(&mut *store).await?.call_weigh_shards(store, &shards, &config).await
            }
        }
    }

    fn classify_error(error: &wasmtime::Error, limiter: &StoreLimiter, fuel: u64) -> WeigherError {
        match PureComponentError::from_error(error, limiter) {
            PureComponentError::Fuel => WeigherError::Fuel(fuel),
            PureComponentError::Limit(hit) => WeigherError::Limit(hit),
            PureComponentError::Trap(text) => WeigherError::Trap(text),
        }
    }
}

impl From<&ShardLoad> for wit::ShardLoad {
    fn from(load: &ShardLoad) -> wit::ShardLoad {
        wit::ShardLoad {
            shard: load.shard,
            calls_per_second: load.calls_per_second,
            busy_ms_per_second: load.busy_ms_per_second,
            state_bytes: load.state_bytes,
            queue_depth: load.queue_depth,
            weight: load.weight,
        }
    }
}

impl From<&ShardLoad> for wit_v2::ShardReport {
    fn from(load: &ShardLoad) -> wit_v2::ShardReport {
        let workload = |workload: &WorkloadLoad| WorkloadReport {
            name: workload.name.clone(),
            reads_per_second: workload.reads_per_second,
            writes_per_second: workload.writes_per_second,
            cpu_ms_per_second: workload.cpu_ms_per_second,
            state_bytes: workload.state_bytes,
        };
        wit_v2::ShardReport {
            shard: load.shard,
            reads_per_second: (load.calls_per_second - load.writes_per_second).max(0.0),
            writes_per_second: load.writes_per_second,
            cpu_ms_per_second: load.busy_ms_per_second,
            state_bytes: load.state_bytes,
            queue_depth: load.queue_depth,
            weight: load.weight,
            workloads: load.workloads.iter().map(workload).collect(),
        }
    }
}

impl fmt::Debug for Weigher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Weigher").field("digest", &self.digest).finish_non_exhaustive()
    }
}

/// Wraps the weigher's error message, truncated to the limit.
fn rejected(mut message: String) -> WeigherError {
    message.truncate(message.floor_char_boundary(ERROR_BYTES_MAX));
    WeigherError::Rejected(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_message_is_truncated() {
        let WeigherError::Rejected(message) = rejected("ä".repeat(ERROR_BYTES_MAX)) else { unreachable!() };
        assert_eq!(message.len(), ERROR_BYTES_MAX);
        assert_eq!(rejected("no".into()), WeigherError::Rejected("no".into()));
    }
}
