//! Reuses the compiled code of a component for others that differ only in their initial memory and in their
//! custom sections. That is true of successive builds of a JavaScript or Python program.
//!
//! Compiled code contains the initial memory as one range of bytes, the *image*, and does not otherwise
//! depend on it. The compiler process therefore compiles a *template*, which has a placeholder for an image,
//! and then overwrites the placeholder. The [function cache](crate::function_cache) records the result under
//! the template's key. For the next component with that key, the process only overwrites the image again.

use serde::{Deserialize, Serialize};
use shardloom_protocol::digest::Digest;
use wasm_encoder::{
    Component, ComponentSection, ComponentSectionId, ConstExpr, DataCountSection, DataSection, Module,
    RawSection,
};
use wasmparser::{DataKind, DataSectionReader, Operator, Parser, Payload, TypeRef};

use crate::engine::EngineKind;

/// The smallest image that is handled here. A component with less holds no interpreter's heap.
const IMAGE_BYTES_MIN: usize = 128 << 10;

/// The largest image that may consist mostly of the gaps between its segments. Without a limit, a small
/// component could have very large code.
const SPARSE_IMAGE_BYTES_MAX: usize = 15 << 20;

/// The size of a WebAssembly page. An image ends at a multiple, so that small edits do not change its size.
const PAGE_BYTES: usize = 64 << 10;

/// The placeholder's bytes after the key. wasmtime would trim zeros.
const FILLER: u8 = 0xa5;

/// The depth to which components may nest.
const DEPTH_MAX: usize = 4;

/// A component, divided into its image and everything else.
pub(crate) struct SplitComponent<'a> {
    component: &'a [u8],
    /// The digest of everything but the image's contents and the custom sections.
    key: Digest,
    image: Vec<u8>,
}

/// The place of an image in the stored code of an earlier component.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ImageLocation {
    pub(crate) component: Digest,
    pub(crate) engine: EngineKind,
    /// The checksum of the code, because another build may have compiled the component again.
    pub(crate) code: u128,
    pub(crate) offset: usize,
}

/// Turns an image into the bytes that the rewritten module has instead.
type ImageReplacer<'a> = &'a mut dyn FnMut(Vec<u8>) -> Vec<u8>;

impl<'a> SplitComponent<'a> {
    /// Returns `None` unless the component's largest module has a suitable image.
    pub(crate) fn new(component: &'a [u8]) -> Option<SplitComponent<'a>> {
        let mut image = Vec::new();
        let skeleton = rewrite_component(component, DEPTH_MAX, &mut |contents| {
            image = contents;
            image.len().to_le_bytes().into()
        })?;
        Some(SplitComponent { component, key: Digest::compute(&skeleton), image })
    }

    pub(crate) fn key(&self) -> &[u8] {
        &self.key.0
    }

    /// Returns the component with the placeholder for an image.
    pub(crate) fn template(&self) -> Option<Vec<u8>> {
        rewrite_component(self.component, DEPTH_MAX, &mut |_| self.placeholder())
    }

    /// The key is a digest of the rest of the template, so no component can contain it elsewhere.
    fn placeholder(&self) -> Vec<u8> {
        let mut placeholder = self.key().to_vec();
        placeholder.resize(self.image.len(), FILLER);
        placeholder
    }

    /// Returns the offset of the placeholder in the template's code, if it is there in one piece, and once.
    pub(crate) fn find_placeholder(&self, code: &[u8]) -> Option<usize> {
        let key = self.key();
        let windows = code.windows(key.len()).enumerate();
        let mut matches = windows.filter(|(_, window)| window[0] == key[0] && *window == key);
        let (Some((offset, _)), None) = (matches.next(), matches.next()) else { return None };
        code[offset..].starts_with(&self.placeholder()).then_some(offset)
    }

    /// Overwrites the image in code that was compiled from the same template.
    pub(crate) fn write_image(&self, code: &mut [u8], offset: usize) {
        code[offset..][..self.image.len()].copy_from_slice(&self.image);
    }
}

/// Returns the ID and the contents of each section of a component, without entering them.
fn component_sections(component: &[u8]) -> Option<Vec<(u8, &[u8])>> {
    let mut reader = wasmparser::BinaryReader::new(component.strip_prefix(&Component::HEADER)?, 0);
    let mut sections = Vec::new();
    while !reader.eof() {
        let id = reader.read_u8().ok()?;
        let bytes = reader.read_var_u32().ok()?;
        sections.push((id, reader.read_bytes(bytes as usize).ok()?));
    }
    Some(sections)
}

/// Replaces the image of the largest module, and omits the custom sections of the components around it.
fn rewrite_component(component: &[u8], depth_max: usize, replace: ImageReplacer<'_>) -> Option<Vec<u8>> {
    const MODULE: u8 = ComponentSectionId::CoreModule as u8;
    const COMPONENT: u8 = ComponentSectionId::Component as u8;
    let mut sections = component_sections(component)?;
    sections.retain(|(id, _)| *id != ComponentSectionId::CoreCustom as u8);
    let nested = sections.iter_mut().filter(|(id, _)| matches!(*id, MODULE | COMPONENT));
    let (id, largest) = nested.max_by_key(|(_, contents)| contents.len())?;
    let rewritten = match *id {
        MODULE => rewrite_module(largest, replace)?,
        _ => rewrite_component(largest, depth_max.checked_sub(1)?, replace)?,
    };
    *largest = &rewritten;
    let mut bytes = Component::HEADER.to_vec();
    for (id, data) in sections {
        RawSection { id, data }.append_to_component(&mut bytes);
    }
    Some(bytes)
}

/// Replaces all data segments with one. The module must have a single memory, which is its own and therefore
/// starts with zeros.
fn rewrite_module(module: &[u8], replace: ImageReplacer<'_>) -> Option<Vec<u8>> {
    let mut rewritten = Module::new();
    let mut memory_bytes = None;
    let mut has_image = false;
    for payload in Parser::new(0).parse_all(module) {
        let payload = payload.ok()?;
        match &payload {
            Payload::ImportSection(imports) => {
                for import in imports.clone().into_imports() {
                    if matches!(import.ok()?.ty, TypeRef::Memory(_)) {
                        return None;
                    }
                }
            }
            Payload::MemorySection(memories) => {
                let memory = memories.clone().into_iter().next()?.ok()?;
                if memories.count() > 1 || memory.memory64 || memory.page_size_log2.is_some() {
                    return None;
                }
                memory_bytes = usize::try_from(memory.initial).ok()?.checked_mul(PAGE_BYTES);
            }
            Payload::DataCountSection { .. } => {
                rewritten.section(&DataCountSection { count: 1 });
                continue;
            }
            Payload::DataSection(segments) => {
                let (start, image) = flatten(segments.clone(), memory_bytes?)?;
                let offset = ConstExpr::i32_const(i32::try_from(start).ok()?);
                rewritten.section(DataSection::new().active(0, &offset, replace(image)));
                has_image = true;
                continue;
            }
            _ => {}
        }
        if let Some((id, range)) = payload.as_section() {
            rewritten
                .section(&RawSection { id, data: module.get(range.start as usize..range.end as usize)? });
        }
    }
    has_image.then(|| rewritten.finish())
}

/// Returns the address and the contents of the image. All segments must be active, at constant addresses.
fn flatten(segments: DataSectionReader<'_>, memory_bytes: usize) -> Option<(usize, Vec<u8>)> {
    let mut placed = Vec::new();
    for segment in segments {
        let segment = segment.ok()?;
        let DataKind::Active { memory_index: 0, offset_expr } = segment.kind else { return None };
        let mut operators = offset_expr.get_operators_reader();
        let (Ok(Operator::I32Const { value }), Ok(Operator::End)) = (operators.read(), operators.read())
        else {
            return None;
        };
        placed.push((usize::try_from(value).ok()?, segment.data));
    }
    let start = placed.iter().map(|(address, _)| *address).min()?;
    let end = placed.iter().map(|(address, data)| address + data.len()).max()?.next_multiple_of(PAGE_BYTES);
    let data_bytes: usize = placed.iter().map(|(_, data)| data.len()).sum();
    let image_bytes_max = SPARSE_IMAGE_BYTES_MAX.max(2 * data_bytes);
    if end > memory_bytes || !(IMAGE_BYTES_MIN..image_bytes_max).contains(&(end - start)) {
        return None;
    }
    let mut image = vec![0; end - start];
    for (address, data) in placed {
        image[address - start..][..data.len()].copy_from_slice(data);
    }
    Some((start, image))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMORY: &str = "(memory 4)";
    const DATA: &str = r#"(data (i32.const 8) "abc") (data (i32.const 200000) "z")"#;

    fn component(module: &str) -> Vec<u8> {
        wat::parse_str(format!("(component (component (core module {module})))")).unwrap()
    }

    fn key(module: &str) -> Option<Digest> {
        SplitComponent::new(&component(module)).map(|split| split.key)
    }

    #[test]
    fn key_covers_everything_but_the_contents() {
        let original = key(&format!("{MEMORY} {DATA}")).unwrap();
        assert_eq!(key(&format!(r#"{MEMORY} {DATA} (data (i32.const 200001) "more")"#)), Some(original));
        for changed in [
            format!("(memory 5) {DATA}"),
            format!("{MEMORY} (func) {DATA}"),
            format!(r#"{MEMORY} {DATA} (data (i32.const 7) "a")"#),
        ] {
            assert_ne!(key(&changed).unwrap(), original, "{changed}");
        }
    }

    #[test]
    fn later_segments_overwrite_earlier_ones() {
        let component = component(&format!(r#"{MEMORY} {DATA} (data (i32.const 9) "B")"#));
        assert!(SplitComponent::new(&component).unwrap().image.starts_with(b"aBc\0"));
    }

    #[test]
    fn dense_image_may_be_large() {
        let text = "a".repeat(SPARSE_IMAGE_BYTES_MAX * 2 / 3);
        let last = SPARSE_IMAGE_BYTES_MAX + PAGE_BYTES;
        let module = format!(r#"(memory 1000) (data (i32.const 8) "{text}") (data (i32.const {last}) "z")"#);
        assert!(key(&module).is_some());
    }

    #[test]
    fn other_initializations_are_left_alone() {
        for module in [
            format!("(memory 3) {DATA}"),
            format!("(memory 4) (memory 4) {DATA}"),
            format!(r#"(import "a" "b" (memory 4)) {MEMORY} {DATA}"#),
            format!(r#"{MEMORY} {DATA} (data "passive")"#),
            format!(r#"{MEMORY} {DATA} (data (i32.const -1) "a")"#),
            format!(r#"{MEMORY} {DATA} (data (offset i32.const 8 i32.const 8 i32.add) "a")"#),
            format!(r#"(memory 1000) {DATA} (data (i32.const 60000000) "a")"#),
        ] {
            assert_eq!(key(&module), None, "{module}");
        }
    }
}
