//! Runs weighers, which map shard loads to weights. Each run is fuel-metered and uses a fresh instance.

use std::fmt;

use shardloom_sharding::plan::WEIGHT_MAX;
use wasmtime::Engine;
use wasmtime::component::Component;

use crate::bindings::shard_weigher as wit;
use crate::digest::Digest;
use crate::limiter::StoreLimiter;
use crate::options::HostOptions;
use crate::pure::{self, PureComponentError};
use crate::stop::LimitHit;

/// The fuel after which a weigher yields its thread, which is about a millisecond's worth.
const YIELD_FUEL: u64 = 500_000;

/// A linked weigher. Cheap to clone.
#[derive(Clone)]
pub struct Weigher {
    digest: Digest,
    pre: wit::ShardWeigherPre<StoreLimiter>,
    fuel: u64,
}

/// Maximum bytes retained of a weigher's error message, which is replicated to every node through the control
/// log.
const ERROR_BYTES_MAX: usize = 1 << 10;

/// The load of one shard across all workloads, smoothed over a few seconds.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ShardLoad {
    pub shard: u32,
    pub calls_per_second: f64,
    /// Milliseconds of guest run time per second.
    pub busy_ms_per_second: f64,
    /// The size of the shard's state.
    pub state_bytes: u64,
    /// The number of queued requests.
    pub queue_depth: u32,
    /// The current weight.
    pub weight: u32,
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
        let pre = wit::ShardWeigherPre::new(pure::linker(engine)?.instantiate_pre(component)?)?;
        Ok(Weigher { digest, pre, fuel: options.weigher_fuel })
    }

    pub fn digest(&self) -> &Digest {
        &self.digest
    }

    /// Returns one weight per load, in the same order. Yields the thread periodically.
    ///
    /// # Cancel safety
    /// Dropping the future aborts the run.
    pub async fn weigh(&self, loads: &[ShardLoad]) -> Result<Vec<u32>, WeigherError> {
        let mut store = pure::store(self.pre.engine(), self.fuel)
            .and_then(|mut store| store.fuel_async_yield_interval(Some(YIELD_FUEL)).map(|()| store))
            .map_err(|error| WeigherError::Trap(error.to_string()))?;
        let loads: Vec<wit::ShardLoad> = loads.iter().copied().map(Into::into).collect();
        let result = match self.pre.instantiate_async(&mut store).await {
            Ok(exports) => exports.call_weigh(&mut store, &loads).await,
            Err(error) => Err(error),
        };
        let weights = match result {
            Ok(result) => result.map_err(rejected)?,
            Err(error) => return Err(self.classify_error(&error, store.data())),
        };
        if weights.len() != loads.len() {
            return Err(WeigherError::Length { weights: weights.len(), shards: loads.len() });
        }
        match loads.iter().zip(&weights).find(|(_, weight)| **weight > WEIGHT_MAX) {
            Some((load, weight)) => Err(WeigherError::Range { shard: load.shard, weight: *weight }),
            None => Ok(weights),
        }
    }

    fn classify_error(&self, error: &wasmtime::Error, limiter: &StoreLimiter) -> WeigherError {
        match PureComponentError::from_error(error, limiter) {
            PureComponentError::Fuel => WeigherError::Fuel(self.fuel),
            PureComponentError::Limit(hit) => WeigherError::Limit(hit),
            PureComponentError::Trap(text) => WeigherError::Trap(text),
        }
    }
}

impl From<ShardLoad> for wit::ShardLoad {
    fn from(load: ShardLoad) -> wit::ShardLoad {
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
