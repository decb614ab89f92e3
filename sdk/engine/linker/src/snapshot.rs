//! Makes a memory the initial state of a module.

use std::ops::Range;

use anyhow::Result;
use wasm_encoder::{ConstExpr, DataCountSection, DataSection, MemorySection, MemoryType, Module, RawSection};
use wasmparser::{Parser, Payload};

const PAGE_BYTES: usize = 1 << 16;
/// A block of this many zero bytes ends a data segment. Smaller ones would make too many segments.
const BLOCK_BYTES: usize = 256;

pub(crate) fn with_memory(module: &[u8], memory: &[u8]) -> Result<Vec<u8>> {
    let segments = nonzero_ranges(memory);
    let mut result = Module::new();
    for payload in Parser::new(0).parse_all(module) {
        match payload? {
            Payload::MemorySection(_) => {
                let minimum = (memory.len() / PAGE_BYTES) as u64;
                let ty = MemoryType {
                    minimum,
                    maximum: None,
                    memory64: false,
                    shared: false,
                    page_size_log2: None,
                };
                result.section(MemorySection::new().memory(ty));
            }
            Payload::DataCountSection { .. } => {
                result.section(&DataCountSection { count: segments.len().try_into()? });
            }
            Payload::DataSection(_) => {
                let mut data = DataSection::new();
                for range in &segments {
                    let offset = ConstExpr::i32_const(range.start.try_into()?);
                    data.active(0, &offset, memory[range.clone()].iter().copied());
                }
                result.section(&data);
            }
            other => {
                if let Some((id, range)) = other.as_section() {
                    let data = &module[usize::try_from(range.start)?..usize::try_from(range.end)?];
                    result.section(&RawSection { id, data });
                }
            }
        }
    }
    Ok(result.finish())
}

fn nonzero_ranges(memory: &[u8]) -> Vec<Range<usize>> {
    let mut ranges: Vec<Range<usize>> = Vec::new();
    for (index, block) in memory.chunks(BLOCK_BYTES).enumerate() {
        if block.iter().all(|byte| *byte == 0) {
            continue;
        }
        let start = index * BLOCK_BYTES;
        match ranges.last_mut() {
            Some(last) if last.end == start => last.end += block.len(),
            _ => ranges.push(start..start + block.len()),
        }
    }
    ranges
}
