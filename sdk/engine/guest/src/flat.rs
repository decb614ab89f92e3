//! Converts between a value's layout in memory and its flat form, with one core value in each slot.

use shardloom_engine_abi::{Shape, TypeIndex, Variant};

use crate::world::world;

/// Reads an unsigned little-endian integer of 1, 2, 4 or 8 bytes.
pub(crate) fn read(memory: &[u8], size: usize) -> u64 {
    match (size, memory) {
        (1, [a, ..]) => u64::from(*a),
        (2, [a, b, ..]) => u16::from_le_bytes([*a, *b]).into(),
        (4, [a, b, c, d, ..]) => u32::from_le_bytes([*a, *b, *c, *d]).into(),
        _ => u64::from_le_bytes(*memory.first_chunk().expect("the layout has space for the value")),
    }
}

/// Writes the low 1, 2, 4 or 8 bytes of an integer.
pub(crate) fn write(memory: &mut [u8], size: usize, bits: u64) {
    match size {
        1 => memory[0] = bits as u8,
        2 => memory[..2].copy_from_slice(&(bits as u16).to_le_bytes()),
        4 => memory[..4].copy_from_slice(&(bits as u32).to_le_bytes()),
        _ => memory[..8].copy_from_slice(&bits.to_le_bytes()),
    }
}

fn payload_of(variant: &Variant, tag: u64) -> Option<TypeIndex> {
    variant.cases[tag as u32 as usize].1
}

pub(crate) fn flatten(ty: TypeIndex, memory: &[u8], slots: &mut [u64]) {
    let types = &world().types;
    match &types[ty].shape {
        Shape::String | Shape::Bytes | Shape::List(_) => {
            (slots[0], slots[1]) = (read(memory, 4), read(&memory[4..], 4));
        }
        Shape::Record(_, fields) | Shape::Tuple(fields) => {
            let mut next = 0;
            for field in fields {
                flatten(field.ty, &memory[field.offset..], &mut slots[next..]);
                next += types[field.ty].slots;
            }
        }
        Shape::Variant(variant) => {
            slots[0] = read(memory, variant.tag_size);
            if let Some(payload) = payload_of(variant, slots[0]) {
                flatten(payload, &memory[variant.payload_offset..], &mut slots[1..]);
            }
        }
        _ => slots[0] = read(memory, types[ty].size),
    }
}

pub(crate) fn unflatten(ty: TypeIndex, slots: &[u64], memory: &mut [u8]) {
    let types = &world().types;
    match &types[ty].shape {
        Shape::String | Shape::Bytes | Shape::List(_) => {
            write(memory, 4, slots[0]);
            write(&mut memory[4..], 4, slots[1]);
        }
        Shape::Record(_, fields) | Shape::Tuple(fields) => {
            let mut next = 0;
            for field in fields {
                unflatten(field.ty, &slots[next..], &mut memory[field.offset..]);
                next += types[field.ty].slots;
            }
        }
        Shape::Variant(variant) => {
            write(memory, variant.tag_size, slots[0]);
            if let Some(payload) = payload_of(variant, slots[0]) {
                unflatten(payload, &slots[1..], &mut memory[variant.payload_offset..]);
            }
        }
        _ => write(memory, types[ty].size, slots[0]),
    }
}
