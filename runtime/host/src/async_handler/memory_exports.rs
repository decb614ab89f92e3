//! Adds two exports to a component, which read and write all of its linear memory as a list. A
//! [checkpoint](super::checkpoint) needs them, because wasmtime gives no access to a component's memory.

use std::ops::Range;

use wasm_encoder::{
    Alias, CanonicalFunctionSection, CanonicalOption, CodeSection, Component, ComponentAliasSection,
    ComponentExportKind, ComponentExportSection, ComponentSection, ComponentTypeSection, ComponentValType,
    ExportKind, ExportSection, Function, FunctionSection, ImportSection, InstanceSection, MemArg,
    MemArgTarget, MemoryType, Module, ModuleArg, ModuleSection, PrimitiveValType, RawSection, TypeSection,
    ValType,
};
use wasmparser::types::{Types, TypesRef};
use wasmparser::{ComponentInstance, Parser, Payload, ValidPayload, Validator, WasmFeatures};

pub(super) const READ: &str = "shardloom-read-memory";
pub(super) const WRITE: &str = "shardloom-write-memory";
const REALLOC: &str = "realloc";
/// The base 2 logarithm of the size of a WebAssembly page in bytes.
const PAGE_BYTES_LOG2: i32 = 16;

/// The top level of a valid component.
struct Layout {
    types: Types,
    /// The ID and the contents of each section.
    sections: Vec<(u8, Range<usize>)>,
    /// The index and the bytes of each nested component.
    components: Vec<(u32, Range<usize>)>,
    /// The index of each instance of a component, and the index of that component.
    instances: Vec<(u32, u32)>,
}

impl Layout {
    fn parse(component: &[u8]) -> Option<Layout> {
        let mut validator = Validator::new_with_features(WasmFeatures::all());
        let mut sections = Vec::new();
        let mut components = Vec::new();
        let mut instances = Vec::new();
        let mut outermost = None;
        for payload in Parser::new(0).parse_all(component) {
            let payload = payload.ok()?;
            if let (Some(types), None) = (validator.types(0), validator.types(1)) {
                sections.extend(
                    payload.as_section().map(|(id, range)| (id, range.start as usize..range.end as usize)),
                );
                if let Payload::ComponentSection { unchecked_range, .. } = &payload {
                    let range = unchecked_range.start as usize..unchecked_range.end as usize;
                    components.push((types.component_count(), range));
                } else if let Payload::ComponentInstanceSection(section) = &payload {
                    for (index, instance) in (types.component_instance_count()..).zip(section.clone()) {
                        if let ComponentInstance::Instantiate { component_index, .. } = instance.ok()? {
                            instances.push((index, component_index));
                        }
                    }
                }
            }
            if let ValidPayload::End(types) = validator.payload(&payload).ok()? {
                outermost = Some(types);
            }
        }
        Some(Layout { types: outermost?, sections, components, instances })
    }
}

/// Returns the component with the exports, or `None` if it is invalid or its program does not have exactly
/// one ordinary memory. The JavaScript build nests the program next to a small stub, so the program of a
/// component without a memory is its largest nested component.
pub(crate) fn with_exports(component: &[u8]) -> Option<Vec<u8>> {
    let layout = Layout::parse(component)?;
    let types = layout.types.as_ref();
    if types.memory_count() > 0 {
        return append_accessors(component, types);
    }
    let (program_index, range) = layout.components.iter().max_by_key(|(_, range)| range.len())?;
    let mut instances = layout.instances.iter().filter(|(_, component)| component == program_index);
    let (Some(&(instance, _)), None) = (instances.next(), instances.next()) else { return None };
    let program = component.get(range.clone())?;
    let program = append_accessors(program, Layout::parse(program)?.types.as_ref())?;

    let mut bytes = Component::HEADER.to_vec();
    for (id, section) in &layout.sections {
        let data = if section == range { &program[..] } else { component.get(section.clone())? };
        RawSection { id: *id, data }.append_to_component(&mut bytes);
    }
    let mut aliases = ComponentAliasSection::new();
    for name in [READ, WRITE] {
        aliases.alias(Alias::InstanceExport { instance, kind: ComponentExportKind::Func, name });
    }
    aliases.append_to_component(&mut bytes);
    append_exports(&mut bytes, types.component_function_count());
    Some(bytes)
}

fn append_accessors(component: &[u8], types: TypesRef<'_>) -> Option<Vec<u8>> {
    let memory = (types.memory_count() == 1).then(|| types.memory_at(0))?;
    if memory.memory64 || memory.shared || memory.page_size_log2.is_some() {
        return None;
    }
    let mut bytes = component.to_vec();
    ModuleSection(&accessor_module()).append_to_component(&mut bytes);
    let instance = types.core_instance_count();
    InstanceSection::new()
        .export_items([("memory", ExportKind::Memory, 0)])
        .instantiate(types.module_count(), [("guest", ModuleArg::Instance(instance))])
        .append_to_component(&mut bytes);
    let mut aliases = ComponentAliasSection::new();
    for name in [READ, WRITE, REALLOC] {
        aliases.alias(Alias::CoreInstanceExport { instance: instance + 1, kind: ExportKind::Func, name });
    }
    aliases.append_to_component(&mut bytes);

    let (first_type, first_core) = (types.component_type_count(), types.function_count());
    let list = ComponentValType::Type(first_type);
    let mut signatures = ComponentTypeSection::new();
    signatures.defined_type().list(PrimitiveValType::U8);
    signatures.function().params::<_, ComponentValType>([]).result(Some(list));
    signatures.function().params([("bytes", list)]).result(None);
    signatures.append_to_component(&mut bytes);
    let options = [CanonicalOption::Memory(0), CanonicalOption::Realloc(first_core + 2)];
    CanonicalFunctionSection::new()
        .lift(first_core, first_type + 1, options)
        .lift(first_core + 1, first_type + 2, options)
        .append_to_component(&mut bytes);
    append_exports(&mut bytes, types.component_function_count());
    Some(bytes)
}

fn append_exports(component: &mut Vec<u8>, first_function: u32) {
    ComponentExportSection::new()
        .export(READ, ComponentExportKind::Func, first_function, None)
        .export(WRITE, ComponentExportKind::Func, first_function + 1, None)
        .append_to_component(component);
}

/// Returns a core module whose lists start at address 0 of the guest's memory.
fn accessor_module() -> Module {
    // The result of `read` is a pointer and a length. It occupies the null address, which guests do not use.
    let word = |offset| MemArg { offset, align: 2, target: MemArgTarget::Memory(0), ordering: None };
    let mut read = Function::new([]);
    read.instructions().i32_const(0).i32_const(0).i32_store(word(0));
    read.instructions().i32_const(0).memory_size(0).i32_const(PAGE_BYTES_LOG2).i32_shl().i32_store(word(4));
    read.instructions().i32_const(0).end();
    // The host has already stored the argument of `write` where `realloc` told it to.
    let (mut write, mut realloc) = (Function::new([]), Function::new([]));
    write.instructions().end();
    realloc.instructions().i32_const(0).end();

    let (mut types, mut functions) = (TypeSection::new(), FunctionSection::new());
    let (mut exports, mut code) = (ExportSection::new(), CodeSection::new());
    let definitions = [(READ, 0, 1, read), (WRITE, 2, 0, write), (REALLOC, 4, 1, realloc)];
    for (index, (name, parameters, results, body)) in (0..).zip(definitions) {
        types.ty().function(vec![ValType::I32; parameters], vec![ValType::I32; results]);
        functions.function(index);
        exports.export(name, ExportKind::Func, index);
        code.function(&body);
    }
    let memory =
        MemoryType { minimum: 0, maximum: None, memory64: false, shared: false, page_size_log2: None };
    let mut module = Module::new();
    module.section(&types).section(ImportSection::new().import("guest", "memory", memory));
    module.section(&functions).section(&exports).section(&code);
    module
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROGRAM: &str = r#"(core module $m (memory (export "memory") 1)) (core instance $i (instantiate $m))
        (alias core export $i "memory" (core memory))"#;

    /// Returns the number of functions at the top level of the extended component, which must be valid.
    fn function_count(body: &str) -> Option<u32> {
        let extended = with_exports(&wat::parse_str(format!("(component {body})")).unwrap())?;
        Some(Layout::parse(&extended).unwrap().types.as_ref().component_function_count())
    }

    #[test]
    fn exports_reach_a_nested_program() {
        let nested = format!("(component $p {PROGRAM}) (component $stub) (instance (instantiate $stub))");
        let instance = "(instance (instantiate $p))";
        assert_eq!(function_count(PROGRAM), Some(4));
        assert_eq!(function_count(&format!("{nested} {instance}")), Some(4));
        assert_eq!(function_count(&format!("{nested} {instance} {instance}")), None);
    }
}
