//! The shared setup of shard functions and weighers: fuel metering and memory limits.

use wasmtime::component::Linker;
use wasmtime::{Engine, Store, Trap};

use crate::limiter::{CallLimits, StoreLimiter};
use crate::limits::Limits;
use crate::stop::{LimitHit, trap_message};

/// Maximum bytes that a pure component may return. This fits the weights of 100,000 shards, or an error
/// message.
const HOSTCALL_BYTES: usize = 1 << 20;

/// The store of a shard function or pool function. Its only data is the limiter.
pub(crate) type PureStore = Store<StoreLimiter>;

/// The reason why a pure component returned no result.
#[derive(Debug)]
pub(crate) enum PureComponentError {
    Fuel,
    Limit(LimitHit),
    Trap(String),
}

/// Creates a linker that provides no functions, only the types of a weigher's input.
pub(crate) fn linker<T: 'static>(engine: &Engine) -> wasmtime::Result<Linker<T>> {
    let mut linker = Linker::new(engine);
    linker.instance("shardloom:shard/loads@0.1.0")?;
    linker.instance("shardloom:shard/load-report@0.1.0")?;
    Ok(linker)
}

/// Creates a store with the given fuel and a workload's default limits, but at least `memory_bytes_min`.
pub(crate) fn store(engine: &Engine, fuel: u64, memory_bytes_min: u64) -> wasmtime::Result<PureStore> {
    store_with_data(engine, fuel, memory_bytes_min, |limiter| limiter, |limiter| limiter)
}

/// Like [`store`], but with data that contains the limiter.
pub(crate) fn store_with_data<T: 'static>(
    engine: &Engine,
    fuel: u64,
    memory_bytes_min: u64,
    create_data: impl FnOnce(StoreLimiter) -> T,
    limiter_of: fn(&mut T) -> &mut StoreLimiter,
) -> wasmtime::Result<Store<T>> {
    let mut limits = Limits::default();
    limits.memory_bytes = limits.memory_bytes.max(memory_bytes_min);
    let mut store = Store::new(engine, create_data(StoreLimiter::new(&limits)));
    store.limiter(move |data| limiter_of(data));
    store.set_fuel(fuel)?;
    CallLimits { hostcall_bytes: HOSTCALL_BYTES, handles: limits.handles as usize }.apply(&mut store);
    Ok(store)
}

impl PureComponentError {
    pub(crate) fn from_error(error: &wasmtime::Error, limiter: &StoreLimiter) -> PureComponentError {
        match (error.downcast_ref::<Trap>(), limiter.hit()) {
            (Some(Trap::OutOfFuel), _) => PureComponentError::Fuel,
            (_, Some(hit)) => PureComponentError::Limit(hit),
            (_, None) => PureComponentError::Trap(trap_message(error)),
        }
    }
}
