//! Runs the components that place a key: shard functions and pool functions. They are fuel-metered and
//! callable from any thread.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use shardloom_protocol::digest::Digest;
use shardloom_protocol::layout::{PoolLayout, unknown_pool};
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::key::shard_of_str;
use shardloom_sharding::pools::Pools;
use wasmtime::Engine;
use wasmtime::component::Component;

use crate::bindings::{pool_function, shard_function};
use crate::limiter::StoreLimiter;
use crate::options::HostOptions;
use crate::pure::{self, PureComponentError, PureStore};
use crate::stop::LimitHit;

/// The keys on which a function is checked for determinism.
const PROBE_KEYS: [&str; 8] =
    ["", "a", "b", "tenant:1", "tenant/2", "é", "0123456789abcdef", "key with spaces"];

/// Maps a key to a shard. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ShardFunction(Arc<Instances<shard_function::ShardFunction>>);

/// Maps a key to a pool's name. Cheap to clone.
#[derive(Clone, Debug)]
pub struct PoolFunction(Arc<Instances<pool_function::PoolFunction>>);

/// The reason why a function returned no valid result.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FunctionError {
    #[error("the {0} ran out of fuel ({1} units)")]
    Fuel(&'static str, u64),
    #[error("the {0} exceeded a limit: {1}")]
    Limit(&'static str, LimitHit),
    #[error("the {0} trapped: {1}")]
    Trap(&'static str, String),
    #[error("the shard function returned {answer}, but there are only {count} shards")]
    OutOfRange { answer: u32, count: u32 },
    #[error(
        "the shard function is not deterministic: with {count} shards, it mapped key {key:?} to shard \
         {first} and then to shard {second}"
    )]
    Nondeterministic { key: String, count: u32, first: u32, second: u32 },
    #[error(
        "the pool function is not deterministic: it mapped key {key:?} to pool {first:?} and then to {second:?}"
    )]
    NondeterministicPool { key: String, first: String, second: String },
}

impl ShardFunction {
    /// Links a component. Fails if its types do not match the world.
    pub(crate) fn new(
        digest: Digest,
        engine: &Engine,
        component: &Component,
        options: &HostOptions,
    ) -> wasmtime::Result<ShardFunction> {
        let pre = shard_function::ShardFunctionPre::new(pure::linker(engine)?.instantiate_pre(component)?)?;
        let instantiate = Box::new(move |store: &mut PureStore| pre.instantiate(store));
        Ok(ShardFunction(Instances::new("shard function", digest, engine, options, instantiate)))
    }

    pub fn digest(&self) -> &Digest {
        &self.0.digest
    }

    /// Returns the shard for `key`, which is less than `count`. An error does not affect later calls.
    pub fn shard_of(&self, key: &str, count: u32) -> Result<u32, FunctionError> {
        let answer = self.0.call(|exports, store| exports.call_shard_of(store, key, count))?;
        if answer < count { Ok(answer) } else { Err(FunctionError::OutOfRange { answer, count }) }
    }

    /// Detects results that obviously depend on earlier calls.
    pub fn check_deterministic(&self) -> Result<(), FunctionError> {
        let inputs =
            Vec::from_iter(PROBE_KEYS.iter().flat_map(|key| [1, 7, 1024].map(|count| (*key, count))));
        let call =
            |exports: &shard_function::ShardFunction, store: &mut PureStore, &(key, count): &(&str, u32)| {
                Ok(Some(exports.call_shard_of(store, key, count)?).filter(|shard| *shard < count))
            };
        self.0.find_difference(&inputs, call)?.map_or(Ok(()), |((key, count), first, second)| {
            Err(FunctionError::Nondeterministic { key: key.to_owned(), count, first, second })
        })
    }
}

impl PoolFunction {
    /// Links a component. Fails if its types do not match the world.
    pub(crate) fn new(
        digest: Digest,
        engine: &Engine,
        component: &Component,
        options: &HostOptions,
    ) -> wasmtime::Result<PoolFunction> {
        let pre = pool_function::PoolFunctionPre::new(pure::linker(engine)?.instantiate_pre(component)?)?;
        let instantiate = Box::new(move |store: &mut PureStore| pre.instantiate(store));
        Ok(PoolFunction(Instances::new("pool function", digest, engine, options, instantiate)))
    }

    /// Returns the pool's name, or the empty string for the workload's own pool.
    pub fn pool_of(&self, key: &str) -> Result<String, FunctionError> {
        self.0.call(|exports, store| exports.call_pool_of(store, key))
    }

    /// Detects results that obviously depend on earlier calls.
    pub fn check_deterministic(&self) -> Result<(), FunctionError> {
        let call = |exports: &pool_function::PoolFunction, store: &mut PureStore, key: &&str| {
            exports.call_pool_of(store, key).map(Some)
        };
        self.0.find_difference(&PROBE_KEYS, call)?.map_or(Ok(()), |(key, first, second)| {
            Err(FunctionError::NondeterministicPool { key: key.to_owned(), first, second })
        })
    }
}

/// The compiled components of a layout.
#[derive(Clone, Debug, Default)]
pub struct LoadedLayout {
    pub shard_function: Option<ShardFunction>,
    pub pool_function: Option<PoolFunction>,
}

impl LoadedLayout {
    /// Returns a key's shard, or the reason why it has none.
    #[inline]
    pub fn shard_of(&self, layout: &PoolLayout, pools: &Pools, key: &str) -> Result<ShardId, String> {
        let name = layout.pool_of(key, |_| {
            let function = self.pool_function.as_ref().ok_or("the pool function is not loaded")?;
            function.pool_of(key).map_err(|error| error.to_string())
        })?;
        let pool = pools.get(&name).ok_or_else(|| unknown_pool(&name))?;
        let count = layout.shard_count(&name, pool);
        let index = match &self.shard_function {
            Some(function) => function.shard_of(key, count).map_err(|error| error.to_string())?,
            None => shard_of_str(key, count).0,
        };
        pool.shard(index).ok_or_else(|| format!("pool {name} has fewer than {count} shards"))
    }
}

type Instantiate<E> = Box<dyn Fn(&mut PureStore) -> wasmtime::Result<E> + Send + Sync>;

/// The instances of one function, of which a few are kept warm. `E` is the type of its exports.
struct Instances<E> {
    /// The kind of function, for messages.
    kind: &'static str,
    digest: Digest,
    engine: Engine,
    instantiate: Instantiate<E>,
    fuel: u64,
    start_fuel: u64,
    warm: Mutex<Vec<(E, PureStore)>>,
    warm_max: usize,
}

impl<E> Instances<E> {
    fn new(
        kind: &'static str,
        digest: Digest,
        engine: &Engine,
        options: &HostOptions,
        instantiate: Instantiate<E>,
    ) -> Arc<Instances<E>> {
        Arc::new(Instances {
            kind,
            digest,
            engine: engine.clone(),
            instantiate,
            fuel: options.shard_function_fuel,
            start_fuel: options.shard_function_start_fuel,
            warm: Mutex::default(),
            warm_max: options.shard_function_instances,
        })
    }

    /// A key exceeds a limit only if it does so on a new instance. Otherwise, a call would fail whenever a
    /// garbage collection or a leak made it pay for earlier calls.
    fn call<T>(&self, call: impl Fn(&E, &mut PureStore) -> wasmtime::Result<T>) -> Result<T, FunctionError> {
        let call_and_retain = |mut instance| {
            let result = self.evaluate(&mut instance, &call)?;
            let mut warm = self.warm.lock();
            if warm.len() < self.warm_max {
                warm.push(instance);
            }
            Ok(result)
        };
        let warm = self.warm.lock().pop();
        match warm.map(call_and_retain) {
            None | Some(Err(FunctionError::Fuel(..) | FunctionError::Limit(..))) => {
                call_and_retain(self.start()?)
            }
            Some(result) => result,
        }
    }

    /// Evaluates the inputs on two instances in opposite orders, and returns the first with two different
    /// results. An input that fails is ignored, because it only affects its own callers.
    fn find_difference<I: Copy, T: PartialEq>(
        &self,
        inputs: &[I],
        call: impl Fn(&E, &mut PureStore, &I) -> wasmtime::Result<Option<T>>,
    ) -> Result<Option<(I, T, T)>, FunctionError> {
        let evaluate_all = |inputs: &mut dyn Iterator<Item = &I>| {
            let (mut instance, mut results) = (self.start()?, Vec::new());
            for input in inputs {
                let result = self.evaluate(&mut instance, |exports, store| call(exports, store, input));
                if result.is_err() {
                    instance = self.start()?;
                }
                results.push(result.ok().flatten());
            }
            Ok(results)
        };
        let (forward, backward) =
            (evaluate_all(&mut inputs.iter())?, evaluate_all(&mut inputs.iter().rev())?);
        let results = inputs.iter().zip(forward).zip(backward.into_iter().rev());
        let mut results = results.filter_map(|((input, first), second)| Some((*input, first?, second?)));
        Ok(results.find(|(_, first, second)| first != second))
    }

    fn evaluate<T>(
        &self,
        (exports, store): &mut (E, PureStore),
        call: impl FnOnce(&E, &mut PureStore) -> wasmtime::Result<T>,
    ) -> Result<T, FunctionError> {
        store.data_mut().clear_hit();
        let result = store.set_fuel(self.fuel).and_then(|()| call(exports, store));
        result.map_err(|error| self.classify(&error, store.data(), self.fuel))
    }

    fn start(&self) -> Result<(E, PureStore), FunctionError> {
        let store = pure::store(&self.engine, self.start_fuel, 0);
        let mut store = store.map_err(|error| FunctionError::Trap(self.kind, error.to_string()))?;
        match (self.instantiate)(&mut store) {
            Ok(exports) => Ok((exports, store)),
            Err(error) => Err(self.classify(&error, store.data(), self.start_fuel)),
        }
    }

    fn classify(&self, error: &wasmtime::Error, limiter: &StoreLimiter, fuel: u64) -> FunctionError {
        match PureComponentError::from_error(error, limiter) {
            PureComponentError::Fuel => FunctionError::Fuel(self.kind, fuel),
            PureComponentError::Limit(hit) => FunctionError::Limit(self.kind, hit),
            PureComponentError::Trap(text) => FunctionError::Trap(self.kind, text),
        }
    }
}

impl<E> fmt::Debug for Instances<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.digest)
    }
}
