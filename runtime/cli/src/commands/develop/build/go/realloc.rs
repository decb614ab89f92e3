//! Adds `cabi_realloc` to a Go module. The host calls it to allocate guest memory for the data that it passes
//! in.
//!
//! A Go implementation would enter the Go scheduler, which reads the clock, and calling any import while the
//! host is passing data in traps. So it is a standalone function that allocates from memory reserved by the
//! SDK.

use anyhow::{Context, ensure};
use wasm_encoder::{Encode, Module, RawSection, SectionId};
use wasmparser::{DataKind, Operator, Parser, Payload, TypeRef};

/// The function's source. `ROOM` is a placeholder for the address of the SDK's variable.
const FUNCTION: &str = include_str!("realloc.wat");

/// The bytes at the start of that variable.
const MARKER: &[u8] = b"shardloom memory";

/// Returns `module` with `cabi_realloc` added.
pub(super) fn add(module: &[u8]) -> anyhow::Result<Vec<u8>> {
    let info = ModuleInfo::parse(module)?;
    let arena_address = info.arena_address.context(
        "the module does not use the Shardloom SDK; register a function with shardloom/shard, shardloom/web, \
         shardloom/shardfunction or shardloom/weigher",
    )?;
    let function = wat::parse_str(FUNCTION.replace("ROOM", &arena_address.to_string()))?;
    let function_type = section(&function, SectionId::Type)?;
    let function_code = section(&function, SectionId::Code)?;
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
            (SectionId::Type, function_type),
            (SectionId::Function, &declared),
            (SectionId::Export, &export),
            (SectionId::Code, function_code),
        ];
        let addition = addition.into_iter().find(|(section, _)| *section as u8 == id);
        let data = &module[range];
        match addition {
            Some((_, addition)) => {
                new_module.section(&RawSection { id, data: &merge_sections(data, addition)? })
            }
            None => new_module.section(&RawSection { id, data }),
        };
    }
    Ok(new_module.finish())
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

/// Returns the contents of a module's section.
fn section(module: &[u8], section_id: SectionId) -> anyhow::Result<&[u8]> {
    for payload in Parser::new(0).parse_all(module) {
        if let Some((id, range)) = payload?.as_section()
            && id == section_id as u8
        {
            return Ok(&module[range]);
        }
    }
    anyhow::bail!("the module has no {section_id:?} section")
}

/// Concatenates the entries of two sections of the same kind. Each section starts with its entry count.
fn merge_sections(first: &[u8], second: &[u8]) -> anyhow::Result<Vec<u8>> {
    let read_count = |section| {
        let mut reader = wasmparser::BinaryReader::new(section, 0);
        anyhow::Ok((reader.read_var_u32()?, reader.original_position()))
    };
    let ((first_count, first_at), (more_count, more_at)) = (read_count(first)?, read_count(second)?);
    ensure!(more_count == 1, "expected exactly one function to add to the module");
    let mut merged_bytes = Vec::with_capacity(first.len() + second.len());
    (first_count + more_count).encode(&mut merged_bytes);
    merged_bytes.extend_from_slice(&first[first_at..]);
    merged_bytes.extend_from_slice(&second[more_at..]);
    Ok(merged_bytes)
}
