//! Adds `cabi_realloc` to a Go module. The host calls it to allocate guest memory for the data that it passes
//! in.
//!
//! A Go implementation would enter the Go scheduler, which reads the clock, and calling any import while the
//! host is passing data in traps. So it is a standalone function that allocates from memory reserved by the
//! SDK.

use anyhow::{Context, ensure};
use wasm_encoder::{
    BlockType, CodeSection, Encode, Function, MemArg, MemArgTarget, Module, RawSection, SectionId,
    TypeSection, ValType,
};
use wasmparser::{DataKind, Operator, Parser, Payload, TypeRef};

/// The bytes at the start of the SDK's arena variable, `memory` in `internal/abi`.
const MARKER: &[u8] = b"shardloom memory";

/// Returns `module` with `cabi_realloc` added.
pub(super) fn add(module: &[u8]) -> anyhow::Result<Vec<u8>> {
    let info = ModuleInfo::parse(module)?;
    let arena_address = info.arena_address.context(
        "the module does not use the Shardloom SDK; register a function with shardloom/shard, shardloom/web, \
         shardloom/shardfunction, shardloom/poolfunction or shardloom/weigher",
    )?;
    let mut types = TypeSection::new();
    types.ty().function([ValType::I32; 4], [ValType::I32]);
    let mut code = CodeSection::new();
    code.function(&realloc(arena_address.cast_signed()));
    let function_type = section_contents(&types)?;
    let function_code = section_contents(&code)?;
    let mut export = vec![1];
    "cabi_realloc".encode(&mut export);
    export.push(0);
    info.functions.encode(&mut export);
    let mut declared = vec![1];
    info.types.encode(&mut declared);

    let mut new_module = Module::new();
    for payload in Parser::new(0).parse_all(module) {
        let Some((id, range)) = payload?.as_section() else { continue };
        let addition = [
            (SectionId::Type, &function_type),
            (SectionId::Function, &declared),
            (SectionId::Export, &export),
            (SectionId::Code, &function_code),
        ];
        let addition = addition.into_iter().find(|(section, _)| *section as u8 == id);
        let data = &module[range.start as usize..range.end as usize];
        match addition {
            Some((_, addition)) => {
                new_module.section(&RawSection { id, data: &merge_sections(data, addition)? })
            }
            None => new_module.section(&RawSection { id, data }),
        };
    }
    Ok(new_module.finish())
}

/// Returns a bump allocator for the current chunk of the arena variable at the address `arena`.
fn realloc(arena: i32) -> Function {
    const PAGE_BYTES: i32 = 1 << 16;
    const WORD: MemArg = MemArg { offset: 0, align: 2, target: MemArgTarget::Memory(0), ordering: None };
    // The arena's fields. Each is an 8-byte address whose upper half is 0. The first two point to the Go
    // runtime's variables for the end of its own memory and the end of all memory.
    const GO_END: MemArg = MemArg { offset: 16, ..WORD };
    const MEMORY_END: MemArg = MemArg { offset: 24, ..WORD };
    const CHUNK_FREE: MemArg = MemArg { offset: 32, ..WORD };
    const CHUNK_END: MemArg = MemArg { offset: 40, ..WORD };
    const CHUNK_START: MemArg = MemArg { offset: 48, ..WORD };
    // Four parameters and two locals.
    const OLD: u32 = 0;
    const OLD_LEN: u32 = 1;
    const ALIGN: u32 = 2;
    const LEN: u32 = 3;
    const NEW: u32 = 4;
    const END: u32 = 5;

    let mut function = Function::new([(2, ValType::I32)]);
    let mut code = function.instructions();
    // Round the first free address up to the alignment.
    code.i32_const(arena).i32_load(CHUNK_FREE).local_get(ALIGN).i32_const(1).i32_sub().i32_add();
    code.i32_const(0).local_get(ALIGN).i32_sub().i32_and().local_set(NEW);

    // If the allocation does not fit, start a chunk at the end of Go's memory, as if Go had allocated it.
    // Its size is that of the allocation plus that of the previous chunk, rounded up to pages.
    code.local_get(NEW).local_get(LEN).i32_add().i32_const(arena).i32_load(CHUNK_END).i32_gt_u();
    code.if_(BlockType::Empty);
    code.i32_const(arena).i32_load(GO_END).i32_load(WORD).local_set(NEW);
    code.local_get(NEW).local_get(LEN).i32_const(PAGE_BYTES - 1).i32_add();
    code.i32_const(arena).i32_load(CHUNK_END).i32_const(arena).i32_load(CHUNK_START).i32_sub().i32_add();
    code.i32_const(-PAGE_BYTES).i32_and().i32_add().local_set(END);

    // Grow the memory if the new chunk ends beyond it, and trap if that fails.
    code.local_get(END).i32_const(arena).i32_load(MEMORY_END).i32_load(WORD).i32_gt_u();
    code.if_(BlockType::Empty);
    code.i32_const(-1).local_get(END).i32_const(arena).i32_load(MEMORY_END).i32_load(WORD).i32_sub();
    code.i32_const(16).i32_shr_u().memory_grow(0).i32_eq();
    code.if_(BlockType::Empty).unreachable().end();
    code.i32_const(arena).i32_load(MEMORY_END).local_get(END).i32_store(WORD);
    code.end();

    // Record the new chunk.
    code.i32_const(arena).i32_load(GO_END).local_get(END).i32_store(WORD);
    code.i32_const(arena).local_get(NEW).i32_store(CHUNK_START);
    code.i32_const(arena).local_get(END).i32_store(CHUNK_END);
    code.end();

    // Allocate, and copy as much of the old contents as fits.
    code.i32_const(arena).local_get(NEW).local_get(LEN).i32_add().i32_store(CHUNK_FREE);
    code.local_get(NEW).local_get(OLD);
    code.local_get(OLD_LEN).local_get(LEN).local_get(OLD_LEN).local_get(LEN).i32_lt_u().select();
    code.memory_copy(0, 0).local_get(NEW).end();
    function
}

/// The facts about a module that are needed to add a function.
#[derive(Default)]
struct ModuleInfo {
    types: u32,
    /// The number of imported and defined functions.
    functions: u32,
    /// The address of the SDK's variable.
    arena_address: Option<u32>,
}

impl ModuleInfo {
    fn parse(module: &[u8]) -> anyhow::Result<ModuleInfo> {
        let mut info = ModuleInfo::default();
        for payload in Parser::new(0).parse_all(module) {
            match payload? {
                Payload::TypeSection(types) => info.types = types.count(),
                Payload::ImportSection(imports) => {
                    for import in imports.into_imports() {
                        info.functions += u32::from(matches!(import?.ty, TypeRef::Func(_)));
                    }
                }
                Payload::FunctionSection(functions) => info.functions += functions.count(),
                Payload::DataSection(segments) => {
                    for segment in segments {
                        let segment = segment?;
                        let marker_offset =
                            segment.data.windows(MARKER.len()).position(|part| part == MARKER);
                        if let (Some(offset), DataKind::Active { offset_expr, .. }) =
                            (marker_offset, segment.kind)
                            && let Operator::I32Const { value } = offset_expr.get_operators_reader().read()?
                        {
                            info.arena_address = Some(u32::try_from(value)? + u32::try_from(offset)?);
                        }
                    }
                }
                _ => {}
            }
        }
        Ok(info)
    }
}

/// Encodes a section without its length prefix.
fn section_contents(section: &impl Encode) -> anyhow::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    section.encode(&mut bytes);
    let mut reader = wasmparser::BinaryReader::new(&bytes, 0);
    let length = reader.read_var_u32()?;
    Ok(reader.read_bytes(length as usize)?.to_vec())
}

/// Concatenates the entries of two sections of the same kind. Each section starts with its entry count.
fn merge_sections(first: &[u8], second: &[u8]) -> anyhow::Result<Vec<u8>> {
    let read_count = |section| {
        let mut reader = wasmparser::BinaryReader::new(section, 0);
        anyhow::Ok((reader.read_var_u32()?, reader.original_position() as usize))
    };
    let ((first_count, first_at), (more_count, more_at)) = (read_count(first)?, read_count(second)?);
    ensure!(more_count == 1, "expected exactly one function to add to the module");
    let mut merged_bytes = Vec::with_capacity(first.len() + second.len());
    (first_count + more_count).encode(&mut merged_bytes);
    merged_bytes.extend_from_slice(&first[first_at..]);
    merged_bytes.extend_from_slice(&second[more_at..]);
    Ok(merged_bytes)
}
