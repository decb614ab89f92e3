//! The engines: two for handlers, which yield by the clock, and one for pure components, which run with fuel.
//!
//! All allocate instances on demand. wasmtime's pool would make a new instance cheaper, but not a warm call,
//! and instances are kept warm. It would also reserve address space for the largest possible number of
//! instances per engine, so that many nodes would not fit into one process.
//!
//! Compiled code works only with the engine that it was compiled for. So the compile child creates the same
//! engine, and the engine's fingerprint is part of the name of cached code.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use wasmtime::{Config, Engine, OptLevel};

use crate::functions::Functions;
use crate::outline::Outline;
use crate::world::{World, has_wasi_0_3};

/// Bytes of a fiber's stack beyond what the guest itself may use: for the host functions that it calls.
const HOST_STACK_BYTES: usize = 256 << 10;

/// Bytes of stack of a pure component. It runs on its caller's stack, and a tokio worker has 2 MiB.
const PURE_STACK_BYTES: usize = 256 << 10;

/// Which engine a component is for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum EngineKind {
    /// Runs on fibers, interrupted by the clock.
    #[default]
    Handler,
    /// The same without asynchronous functions, so that a call needs none of wasmtime's tasks and queues.
    SyncHandler,
    /// Runs with fuel, and answers the same on every machine.
    Pure,
}

impl EngineKind {
    /// In the order of their numbers.
    pub(crate) const ALL: [EngineKind; 3] = [EngineKind::Handler, EngineKind::SyncHandler, EngineKind::Pure];

    /// The engine that takes every component of a world.
    pub(crate) fn of(world: World) -> EngineKind {
        match world {
            World::ShardHandler | World::HttpHandler => EngineKind::Handler,
            World::ShardFunction | World::ShardWeigher => EngineKind::Pure,
        }
    }

    /// A faster one to try first; it refuses a component that has asynchronous functions.
    pub(crate) fn faster_for(outline: &Outline) -> Option<EngineKind> {
        let fits = outline.world == World::ShardHandler && !has_wasi_0_3(&outline.imports);
        fits.then_some(EngineKind::SyncHandler)
    }

    /// Makes the engine; `stack_bytes` is for handlers and does not change compiled code.
    pub(crate) fn open(self, stack_bytes: usize) -> wasmtime::Result<Engine> {
        Engine::new(&self.config(stack_bytes))
    }

    /// Makes one that compiles the same code, without functions that are compiled already.
    pub(crate) fn open_compiler(self, functions: Arc<Functions>) -> wasmtime::Result<Engine> {
        /// It does not change the code.
        const STACK_BYTES: usize = 512 << 10;
        let mut config = self.config(STACK_BYTES);
        config.enable_incremental_compilation(functions)?;
        Engine::new(&config)
    }

    fn config(self, stack_bytes: usize) -> Config {
        let mut config = Config::new();
        config.wasm_component_model(true);
        // The same bits on every machine.
        config.relaxed_simd_deterministic(true);
        // Frames are named by the name section only, so debug information of a hostile guest is not parsed
        // here.
        config.wasm_backtrace_details(wasmtime::WasmBacktraceDetails::Disable);
        config.cranelift_opt_level(OptLevel::Speed);
        match self {
            EngineKind::Handler | EngineKind::SyncHandler => {
                config.epoch_interruption(true);
                if self == EngineKind::Handler {
                    // What WASI 0.3 needs.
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

/// A summary of what compiled code depends on: wasmtime's version, its settings, and the processor's
/// features.
pub(crate) fn fingerprint(engine: &Engine) -> u64 {
    let mut hasher = DefaultHasher::new();
    engine.precompile_compatibility_hash().hash(&mut hasher);
    hasher.finish()
}
