//! The wasmtime engines: two for handlers, which yield on clock ticks, and one for pure components, which are
//! metered by fuel.
//!
//! All engines allocate instances on demand. wasmtime's pooling allocator would speed up instantiation but
//! not warm calls, and instances are kept warm. It would also reserve address space for the maximum number of
//! instances per engine, so one process could not hold many nodes.
//!
//! Compiled code only works with the engine that it was compiled for. The compiler process therefore creates
//! an identical engine, and the engine's fingerprint is part of the cached code's file name.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use wasmtime::{Config, Engine, OptLevel};

use crate::function_cache::FunctionCache;
use crate::outline::Outline;
use crate::world::{World, imports_wasi_0_3};

/// Extra fiber stack, beyond the guest's own limit, for the host functions that the guest calls.
const HOST_STACK_BYTES: usize = 256 << 10;

/// The stack limit of a pure component. It runs on its caller's stack, and a tokio worker has 2 MiB.
const PURE_STACK_BYTES: usize = 256 << 10;

/// The engine that a component is compiled for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum EngineKind {
    /// Runs guests on fibers and interrupts them on clock ticks.
    #[default]
    Handler,
    /// Like `Handler`, but without async functions, so calls avoid wasmtime's tasks and queues.
    SyncHandler,
    /// Meters guests by fuel, and gives identical results on every machine.
    Pure,
}

impl EngineKind {
    /// All kinds, in discriminant order.
    pub(crate) const ALL: [EngineKind; 3] = [EngineKind::Handler, EngineKind::SyncHandler, EngineKind::Pure];

    /// The engine of the embedded SQLite, whatever the engine of its guest.
    pub(crate) const SQLITE: EngineKind = EngineKind::SyncHandler;

    /// Returns the engine that supports every component of `world`.
    pub(crate) fn for_world(world: World) -> EngineKind {
        match world {
            World::ShardHandler | World::HttpHandler => EngineKind::Handler,
            World::ShardFunction | World::PoolFunction | World::ShardWeigher => EngineKind::Pure,
        }
    }

    /// Returns a faster engine to try first, if one applies. That engine rejects components with async
    /// functions.
    pub(crate) fn faster_for(outline: &Outline) -> Option<EngineKind> {
        let is_eligible = outline.world == World::ShardHandler && !imports_wasi_0_3(&outline.imports);
        is_eligible.then_some(EngineKind::SyncHandler)
    }

    /// Creates the engine. `stack_bytes` applies to handlers and does not affect compiled code.
    pub(crate) fn new_engine(self, stack_bytes: usize) -> wasmtime::Result<Engine> {
        Engine::new(&self.config(stack_bytes))
    }

    /// Creates an engine that produces the same code, but reuses the functions in the cache.
    pub(crate) fn new_compiler_engine(
        self,
        functions: Option<Arc<FunctionCache>>,
    ) -> wasmtime::Result<Engine> {
        /// Arbitrary, because it does not affect compiled code.
        const STACK_BYTES: usize = 512 << 10;
        let mut config = self.config(STACK_BYTES);
        if let Some(functions) = functions {
            config.enable_incremental_compilation(functions)?;
        }
        Engine::new(&config)
    }

    fn config(self, stack_bytes: usize) -> Config {
        let mut config = Config::new();
        config.wasm_component_model(true);
        // Produce identical results on every machine.
        config.relaxed_simd_deterministic(true);
        // Take frame names only from the name section, so that untrusted debug information is never parsed
        // here.
        config.wasm_backtrace_details(wasmtime::WasmBacktraceDetails::Disable);
        config.cranelift_opt_level(OptLevel::Speed);
        match self {
            EngineKind::Handler | EngineKind::SyncHandler => {
                config.epoch_interruption(true);
                if self == EngineKind::Handler {
                    // Required by WASI 0.3.
                    config.wasm_component_model_async(true);
                } else {
                    config.concurrency_support(false);
                }
                config.max_wasm_stack(stack_bytes);
                config.async_stack_size(stack_bytes + HOST_STACK_BYTES);
            }
            EngineKind::Pure => {
                config.consume_fuel(true);
                config.cranelift_nan_canonicalization(true);
                config.max_wasm_stack(PURE_STACK_BYTES);
                config.async_stack_size(PURE_STACK_BYTES + HOST_STACK_BYTES);
            }
        }
        config
    }
}

/// Returns a hash of everything that compiled code depends on: the wasmtime version, its settings and the CPU
/// features.
pub(crate) fn fingerprint(engine: &Engine) -> u64 {
    let mut hasher = DefaultHasher::new();
    engine.precompile_compatibility_hash().hash(&mut hasher);
    hasher.finish()
}
