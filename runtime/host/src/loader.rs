//! Deserializes compiled code. No other module loads native code from disk.

use wasmtime::component::Component;
use wasmtime::{Engine, Module};

/// Loads code returned by [`Artifacts::read_code`](crate::artifacts::Artifacts::read_code) or by the compiler
/// process.
#[expect(
    unsafe_code,
    reason = "wasmtime trusts compiled code; ours comes from our own compiler or from our own cache"
)]
pub(crate) fn load(engine: &Engine, code: &[u8]) -> wasmtime::Result<Component> {
    // SAFETY: the bytes were produced by `Engine::precompile_component` in this program's own compiler
    // process. Since then they have been either in this process's memory, or in a file that no other user
    // could write and whose checksum was verified. wasmtime itself rejects code from another version or with
    // other settings.
    unsafe { Component::deserialize(engine, code) }
}

/// Loads code returned by [`Artifacts::read_sqlite`](crate::artifacts::Artifacts::read_sqlite) or by the
/// compiler process.
#[expect(unsafe_code, reason = "the same as for a component")]
pub(crate) fn load_module(engine: &Engine, code: &[u8]) -> wasmtime::Result<Module> {
    // SAFETY: as in `load`, but the bytes were produced by `Engine::precompile_module`.
    unsafe { Module::deserialize(engine, code) }
}
