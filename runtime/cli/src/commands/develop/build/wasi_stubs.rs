//! Satisfies the WASI 0.1 imports of a shard function, pool function or weigher, so that it has no imports.
//!
//! The Go runtime and parts of the C library call WASI even if the program does not. The stubs give every
//! instance the same environment: no arguments, variables or files, a stopped clock, constant random bytes,
//! and output that is discarded.

use std::collections::BTreeMap;

use anyhow::{Context, bail};
use wasm_encoder::{
    BlockType, CodeSection, ExportKind, ExportSection, Function, FunctionSection, ImportSection, MemArg,
    MemArgTarget, MemoryType, Module, TypeSection,
};
use wasmparser::{FuncType, Parser, Payload, TypeRef, ValType};

/// The module name of WASI 0.1 imports.
pub(super) const MODULE: &str = "wasi_snapshot_preview1";

/// Returns an adapter module that exports every WASI function that `module` imports.
pub(super) fn adapter(module: &[u8]) -> anyhow::Result<Vec<u8>> {
    let mut imports = ImportSection::new();
    let memory =
        MemoryType { minimum: 0, maximum: None, memory64: false, shared: false, page_size_log2: None };
    imports.import("env", "memory", memory);
    let mut types = TypeSection::new();
    let mut functions = FunctionSection::new();
    let mut exports = ExportSection::new();
    let mut code = CodeSection::new();
    for (index, (name, signature)) in (0..).zip(wasi_imports(module)?) {
        types.ty().function(encode_types(signature.params())?, encode_types(signature.results())?);
        functions.function(index);
        exports.export(name, ExportKind::Func, index);
        code.function(&stub(name));
    }
    let mut adapter = Module::new();
    adapter.section(&types).section(&imports).section(&functions).section(&exports).section(&code);
    Ok(adapter.finish())
}

fn encode_types(types: &[ValType]) -> anyhow::Result<Vec<wasm_encoder::ValType>> {
    let encode = |value_type: &ValType| match value_type {
        ValType::I32 => Ok(wasm_encoder::ValType::I32),
        ValType::I64 => Ok(wasm_encoder::ValType::I64),
        other => bail!("cannot create the WASI stubs: no WASI function uses the type {other}"),
    };
    types.iter().map(encode).collect()
}

/// Returns the stub of a WASI function. Its result is an error number, and 0 means success.
fn stub(name: &str) -> Function {
    const I32: MemArg = MemArg { offset: 0, align: 2, target: MemArgTarget::Memory(0), ordering: None };
    const I64: MemArg = MemArg { align: 3, ..I32 };
    let mut function = Function::new([]);
    let mut code = function.instructions();
    match name {
        "args_sizes_get" | "environ_sizes_get" => {
            code.local_get(0).i32_const(0).i32_store(I32);
            code.local_get(1).i32_const(0).i32_store(I32);
            code.i32_const(0)
        }
        "args_get" | "environ_get" | "sched_yield" => code.i32_const(0),
        // One second after the epoch, because the Go runtime rejects a time of zero.
        "clock_time_get" => code.local_get(2).i64_const(1_000_000_000).i64_store(I64).i32_const(0),
        "random_get" => code.local_get(0).i32_const(90).local_get(1).memory_fill(0).i32_const(0),
        // Reports the sum of the buffer lengths as written.
        "fd_write" => {
            const BUFFER: u32 = 1;
            const COUNT: u32 = 2;
            const WRITTEN: u32 = 3;
            code.local_get(WRITTEN).i32_const(0).i32_store(I32);
            code.block(BlockType::Empty).loop_(BlockType::Empty);
            code.local_get(COUNT).i32_eqz().br_if(1);
            code.local_get(WRITTEN).local_get(WRITTEN).i32_load(I32);
            code.local_get(BUFFER).i32_load(MemArg { offset: 4, ..I32 }).i32_add().i32_store(I32);
            code.local_get(BUFFER).i32_const(8).i32_add().local_set(BUFFER);
            code.local_get(COUNT).i32_const(1).i32_sub().local_set(COUNT);
            code.br(0).end().end();
            code.i32_const(0)
        }
        // EBADF ends the search for preopened directories.
        "fd_prestat_get" => code.i32_const(8),
        "proc_exit" => code.unreachable(),
        // ENOSYS.
        _ => code.i32_const(52),
    };
    code.end();
    function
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
