//! Runs shard functions, which map a key to a shard. They are fuel-metered and callable from any thread.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use shardloom_protocol::digest::Digest;
use wasmtime::Engine;
use wasmtime::component::Component;

use crate::bindings::shard_function as wit;
use crate::limiter::StoreLimiter;
use crate::options::HostOptions;
use crate::pure::{self, PureComponentError, PureStore};
use crate::stop::LimitHit;

/// A shard function that can be called from any thread. Cheap to clone.
///
/// A few instances are kept warm. The function's result must not depend on earlier calls.
/// [`ShardFunction::check_deterministic`] detects obvious violations.
#[derive(Clone)]
pub struct ShardFunction(Arc<ShardFunctionInner>);

struct ShardFunctionInner {
    digest: Digest,
    pre: wit::ShardFunctionPre<StoreLimiter>,
    fuel: u64,
    start_fuel: u64,
    warm: Mutex<Vec<ShardFunctionInstance>>,
    warm_max: usize,
}

struct ShardFunctionInstance {
    store: PureStore,
    exports: wit::ShardFunction,
}

/// The reason why a shard function returned no valid shard.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ShardFunctionError {
    /// The function ran out of fuel.
    #[error("the shard function ran out of fuel ({0} units)")]
    Fuel(u64),
    /// The function exceeded a limit.
    #[error("the shard function exceeded a limit: {0}")]
    Limit(LimitHit),
    /// The function trapped.
    #[error("the shard function trapped: {0}")]
    Trap(String),
    /// The function returned a shard that does not exist.
    #[error("the shard function returned {answer}, but there are only {count} shards")]
    OutOfRange {
        /// The returned shard.
        answer: u32,
        /// The number of shards.
        count: u32,
    },
    /// The function returned different shards for the same key.
    #[error(
        "the shard function is not deterministic: with {count} shards, it mapped key {key:?} to shard \
         {first} and then to shard {second}"
    )]
    Nondeterministic {
        key: String,
        /// The number of shards.
        count: u32,
        /// The first result.
        first: u32,
        /// The second result.
        second: u32,
    },
}

impl ShardFunction {
    /// Links a component. Fails if its types do not match the world.
    pub(crate) fn new(
        digest: Digest,
        engine: &Engine,
        component: &Component,
        options: &HostOptions,
    ) -> wasmtime::Result<ShardFunction> {
        let pre = wit::ShardFunctionPre::new(pure::linker(engine)?.instantiate_pre(component)?)?;
        Ok(ShardFunction(Arc::new(ShardFunctionInner {
            digest,
            pre,
            fuel: options.shard_function_fuel,
            start_fuel: options.shard_function_start_fuel,
            warm: Mutex::new(Vec::new()),
            warm_max: options.shard_function_instances,
        })))
    }

    pub fn digest(&self) -> &Digest {
        &self.0.digest
    }

    /// Returns the shard for `key`, which is less than `count`. An error does not affect later calls.
    ///
    /// A key exceeds a limit only if it does so on a new instance. Otherwise, a call would fail whenever a
    /// garbage collection or a leak made it pay for earlier calls.
    pub fn shard_of(&self, key: &str, count: u32) -> Result<u32, ShardFunctionError> {
        let warm = self.0.warm.lock().pop();
        match warm.map(|instance| self.evaluate_and_retain(instance, key, count)) {
            None | Some(Err(ShardFunctionError::Fuel(_) | ShardFunctionError::Limit(_))) => {
                self.evaluate_and_retain(self.instantiate()?, key, count)
            }
            Some(result) => result,
        }
    }

    /// Keeps the instance warm if the call succeeds, and drops it otherwise.
    fn evaluate_and_retain(
        &self,
        mut instance: ShardFunctionInstance,
        key: &str,
        count: u32,
    ) -> Result<u32, ShardFunctionError> {
        let shard = self.evaluate(&mut instance, key, count)?;
        let mut warm = self.0.warm.lock();
        if warm.len() < self.0.warm_max {
            warm.push(instance);
        }
        Ok(shard)
    }

    /// Evaluates the same keys on two instances in opposite orders, to detect results that depend on earlier
    /// calls.
    ///
    /// Reports the first key with two different results. A key that fails is ignored here, because it only
    /// affects its own callers.
    pub fn check_deterministic(&self) -> Result<(), ShardFunctionError> {
        const KEYS: [&str; 8] =
            ["", "a", "b", "tenant:1", "tenant/2", "é", "0123456789abcdef", "key with spaces"];
        const COUNTS: [u32; 3] = [1, 7, 1024];
        let inputs: Vec<(&str, u32)> =
            KEYS.iter().flat_map(|key| COUNTS.map(|count| (*key, count))).collect();
        let first = self.evaluate_all(inputs.iter().copied())?;
        let mut second = self.evaluate_all(inputs.iter().rev().copied())?;
        second.reverse();
        for ((key, count), pair) in inputs.into_iter().zip(first.into_iter().zip(second)) {
            if let (Some(first), Some(second)) = pair
                && first != second
            {
                return Err(ShardFunctionError::Nondeterministic {
                    key: key.to_owned(),
                    count,
                    first,
                    second,
                });
            }
        }
        Ok(())
    }

    fn evaluate_all<'a>(
        &self,
        inputs: impl Iterator<Item = (&'a str, u32)>,
    ) -> Result<Vec<Option<u32>>, ShardFunctionError> {
        let mut instance = self.instantiate()?;
        let mut shards = Vec::new();
        for (key, count) in inputs {
            let result = self.evaluate(&mut instance, key, count);
            if !matches!(result, Ok(_) | Err(ShardFunctionError::OutOfRange { .. })) {
                instance = self.instantiate()?;
            }
            shards.push(result.ok());
        }
        Ok(shards)
    }

    fn evaluate(
        &self,
        instance: &mut ShardFunctionInstance,
        key: &str,
        count: u32,
    ) -> Result<u32, ShardFunctionError> {
        let ShardFunctionInstance { store, exports } = instance;
        store.data_mut().clear_hit();
        let result = store
            .set_fuel(self.0.fuel)
            .and_then(|()| exports.call_shard_of(&mut *store, key, count))
            .map_err(|error| classify_error(&error, store.data(), self.0.fuel))?;
        if result < count {
            Ok(result)
        } else {
            Err(ShardFunctionError::OutOfRange { answer: result, count })
        }
    }

    fn instantiate(&self) -> Result<ShardFunctionInstance, ShardFunctionError> {
        let engine = self.0.pre.engine();
        let mut store = pure::store(engine, self.0.start_fuel, 0)
            .map_err(|error| ShardFunctionError::Trap(error.to_string()))?;
        match self.0.pre.instantiate(&mut store) {
            Ok(exports) => Ok(ShardFunctionInstance { store, exports }),
            Err(error) => Err(classify_error(&error, store.data(), self.0.start_fuel)),
        }
    }
}

fn classify_error(error: &wasmtime::Error, limiter: &StoreLimiter, fuel: u64) -> ShardFunctionError {
    match PureComponentError::from_error(error, limiter) {
        PureComponentError::Fuel => ShardFunctionError::Fuel(fuel),
        PureComponentError::Limit(hit) => ShardFunctionError::Limit(hit),
        PureComponentError::Trap(text) => ShardFunctionError::Trap(text),
    }
}

impl fmt::Debug for ShardFunction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShardFunction").field("digest", &self.0.digest).finish_non_exhaustive()
    }
}
