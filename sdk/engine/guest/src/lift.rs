//! Converts values from the host to JavaScript, and frees their memory.

use shardloom_engine_abi::{Shape, Style, TypeIndex, Variant};

use crate::flat::read;
use crate::handles;
use crate::heap::Block;
use crate::value::{Result, Value, error};
use crate::world::world;

/// Tuples up to this size need no temporary allocation.
const SMALL_TUPLE_LENGTH: usize = 4;

pub(crate) fn lift(ty: TypeIndex, memory: &[u8]) -> Result {
    let world = world();
    let ty = &world.types[ty];
    // SAFETY: the host has allocated the list for this value, which is lifted once.
    let list = |item_size: usize| unsafe {
        Block::adopt(read(memory, 4), read(&memory[4..], 4) as usize * item_size)
    };
    match &ty.shape {
        Shape::Bool => Ok(Value::boolean(memory[0] != 0)),
        Shape::Integer { is_signed } if ty.size == 8 => Value::bigint(read(memory, 8), *is_signed),
        Shape::Integer { is_signed: false } => Ok(Value::number(read(memory, ty.size) as f64)),
        Shape::Integer { is_signed: true } => {
            let unused_bits = 64 - 8 * ty.size;
            Ok(Value::number(((read(memory, ty.size) << unused_bits) as i64 >> unused_bits) as f64))
        }
        Shape::Float if ty.size == 4 => Ok(Value::number(f32::from_bits(read(memory, 4) as u32).into())),
        Shape::Float => Ok(Value::number(f64::from_bits(read(memory, 8)))),
        Shape::String => Value::string(list(1).bytes()),
        Shape::Bytes => Value::of_block(list(1)),
        Shape::List(item) => {
            let size = world.types[*item].size;
            let block = list(size);
            let mut items = Vec::with_capacity(block.bytes().len() / size);
            for memory in block.bytes().chunks_exact(size) {
                items.push(lift(*item, memory)?);
            }
            Value::array(&mut items)
        }
        Shape::Tuple(fields) if fields.len() <= SMALL_TUPLE_LENGTH => {
            let mut items = [Value::UNDEFINED; SMALL_TUPLE_LENGTH];
            for (item, field) in items.iter_mut().zip(fields) {
                *item = lift(field.ty, &memory[field.offset..])?;
            }
            Value::array(&mut items[..fields.len()])
        }
        Shape::Tuple(fields) => {
            let items = fields.iter().map(|field| lift(field.ty, &memory[field.offset..]));
            Value::array(&mut items.collect::<Result<Vec<_>>>()?)
        }
        Shape::Record(names, fields) => {
            let record = Value::object()?;
            for (name, field) in names.iter().zip(fields) {
                record.define(world.atoms[*name], lift(field.ty, &memory[field.offset..])?)?;
            }
            Ok(record)
        }
        Shape::Variant(variant) => lift_variant(variant, memory),
        Shape::Own(endpoint) | Shape::Borrow(endpoint) => handles::wrap(*endpoint, read(memory, 4) as u32),
    }
}

/// Returns the index of the case, and its payload.
fn lift_case(variant: &Variant, memory: &[u8]) -> Result<(usize, Option<Value>)> {
    let case = read(memory, variant.tag_size) as usize;
    let payload = variant.cases[case].1.map(|ty| lift(ty, &memory[variant.payload_offset..]));
    Ok((case, payload.transpose()?))
}

fn lift_variant(variant: &Variant, memory: &[u8]) -> Result {
    let world = world();
    let (case, payload) = lift_case(variant, memory)?;
    let tag = || Value::of_atom(world.atoms[variant.cases[case].0]);
    match variant.style {
        Style::Nullable => Ok(payload.unwrap_or(Value::NULL)),
        Style::Enum => tag(),
        Style::Tagged | Style::Result => {
            let object = Value::object()?;
            object.define(world.tag, tag()?)?;
            if let Some(payload) = payload {
                object.define(world.val, payload)?;
            }
            Ok(object)
        }
    }
}

/// Lifts a function's result. The `err` of a `result` is thrown as the `payload` of an `Error`.
pub(crate) fn lift_result(ty: Option<TypeIndex>, memory: &[u8]) -> Result {
    let world = world();
    let Some(ty) = ty else { return Ok(Value::UNDEFINED) };
    let Shape::Variant(variant @ Variant { style: Style::Result, .. }) = &world.types[ty].shape else {
        return lift(ty, memory);
    };
    let (case, payload) = lift_case(variant, memory)?;
    let payload = payload.unwrap_or(Value::UNDEFINED);
    if case == 0 {
        return Ok(payload);
    }
    let cause = if payload.is_object() { payload.get(world.tag)? } else { payload.clone() };
    let thrown = match (cause.is_string(), payload.is_object()) {
        (true, false) => error(&cause.to_text()?),
        (true, true) => error(&format!("{} (see error.payload)", cause.to_text()?)),
        (false, _) => error("the host returned an error (see error.payload)"),
    };
    if thrown.is_object() {
        thrown.define(world.payload, payload)?;
    }
    Err(thrown)
}
