//! The shared setup of shard functions and weighers: no imports, fuel metering and memory limits.

use wasmtime::component::Linker;
use wasmtime::{Engine, Store, Trap};

use crate::limiter::{CallLimits, StoreLimiter};
use crate::limits::Limits;
use crate::stop::{LimitHit, trap_message};

/// Maximum bytes that a pure component may return. This fits the weights of 100,000 shards, or an error
/// message.
const HOSTCALL_BYTES: usize = 1 << 20;

/// The store of a pure component. Its only data is the limiter.
pub(crate) type PureStore = Store<StoreLimiter>;

/// The reason why a pure component returned no result.
#[derive(Debug)]
pub(crate) enum PureComponentError {
    Fuel,
    Limit(LimitHit),
    Trap(String),
}

/// Creates a linker that provides no functions. A weigher's imports contain only types.
pub(crate) fn linker(engine: &Engine) -> wasmtime::Result<Linker<StoreLimiter>> {
    let mut linker = Linker::new(engine);
    linker.instance("shardloom:shard/loads@0.1.0")?;
    linker.instance("shardloom:shard/load-report@0.1.0")?;
    Ok(linker)
}

/// Creates a store with the given fuel and a workload's default limits, but at least `memory_bytes_min`.
pub(crate) fn store(engine: &Engine, fuel: u64, memory_bytes_min: u64) -> wasmtime::Result<PureStore> {
    let mut limits = Limits::default();
    limits.memory_bytes = limits.memory_bytes.max(memory_bytes_min);
    let mut store = Store::new(engine, StoreLimiter::new(&limits));
    store.limiter(|limiter| limiter);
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
