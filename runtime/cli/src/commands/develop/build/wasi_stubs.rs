//! Satisfies the WASI 0.1 imports of a shard function or weigher, so that the component has no imports.
//!
//! The Go runtime and parts of the C library call WASI even if the program does not. The stubs give every
//! instance the same environment: no arguments, variables or files, a stopped clock, constant random bytes,
//! and output that is discarded.

use std::collections::BTreeMap;

use anyhow::Context;
use wasmparser::{FuncType, Parser, Payload, TypeRef, ValType};

/// The module name of WASI 0.1 imports.
pub(super) const MODULE: &str = "wasi_snapshot_preview1";

/// Returns an adapter module that exports every WASI function that `module` imports.
pub(super) fn adapter(module: &[u8]) -> anyhow::Result<Vec<u8>> {
    let list = |types: &[ValType]| types.iter().map(ValType::to_string).collect::<Vec<_>>().join(" ");
    let mut text = String::from(r#"(module (import "env" "memory" (memory 0))"#);
    for (name, signature) in wasi_imports(module)? {
        let (params, results) = (list(signature.params()), list(signature.results()));
        text += &format!("\n(func (export {name:?}) (param {params}) (result {results}) {})", body(name));
    }
    wat::parse_str(text + ")").context("cannot create the WASI stubs")
}

/// Returns the instructions of a stub. The result is an error number, and 0 means success.
fn body(function: &str) -> &'static str {
    match function {
        "args_sizes_get" | "environ_sizes_get" => {
            "(i32.store (local.get 0) (i32.const 0)) (i32.store (local.get 1) (i32.const 0)) (i32.const 0)"
        }
        "args_get" | "environ_get" | "sched_yield" => "(i32.const 0)",
        // One second after the epoch, because the Go runtime rejects a time of zero.
        "clock_time_get" => "(i64.store (local.get 2) (i64.const 1000000000)) (i32.const 0)",
        "random_get" => "(memory.fill (local.get 0) (i32.const 90) (local.get 1)) (i32.const 0)",
        // Reports the sum of the buffer lengths as written.
        "fd_write" => {
            "(i32.store (local.get 3) (i32.const 0))
             (block (loop
               (br_if 1 (i32.eqz (local.get 2)))
               (i32.store (local.get 3) (i32.add (i32.load (local.get 3)) (i32.load offset=4 (local.get 1))))
               (local.set 1 (i32.add (local.get 1) (i32.const 8)))
               (local.set 2 (i32.sub (local.get 2) (i32.const 1)))
               (br 0)))
             (i32.const 0)"
        }
        // EBADF ends the search for preopened directories.
        "fd_prestat_get" => "(i32.const 8)",
        "proc_exit" => "unreachable",
        // ENOSYS.
        _ => "(i32.const 52)",
    }
}

/// Returns the signatures by name. Go imports some functions more than once.
fn wasi_imports(module: &[u8]) -> anyhow::Result<BTreeMap<&str, FuncType>> {
    let (mut types, mut functions) = (Vec::<FuncType>::new(), BTreeMap::new());
    for payload in Parser::new(0).parse_all(module) {
        match payload? {
            Payload::TypeSection(section) => {
                types = section.into_iter_err_on_gc_types().collect::<Result<_, _>>()?;
            }
            Payload::ImportSection(section) => {
                for import in section.into_imports() {
                    let import = import?;
                    if let (MODULE, TypeRef::Func(index)) = (import.module, import.ty) {
                        let signature = types.get(index as usize).context("an import has an unknown type")?;
                        functions.insert(import.name, signature.clone());
                    }
                }
            }
            _ => {}
        }
    }
    Ok(functions)
}
