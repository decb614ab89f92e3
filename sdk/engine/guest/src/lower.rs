//! Converts JavaScript values for the host.

use std::cell::RefCell;

use shardloom_engine_abi::{Field, Shape, Style, Type, TypeIndex, Variant};

use crate::flat::write;
use crate::handles::Loan;
use crate::heap::Arena;
use crate::value::{Result, Value, type_error};
use crate::world::world;

/// Owns everything that the host reads during one call.
pub(crate) struct Lowering {
    pub(crate) arena: Arena,
    loans: RefCell<Vec<Loan>>,
}

impl Lowering {
    pub(crate) fn new() -> Lowering {
        Lowering { arena: Arena::new(), loans: RefCell::default() }
    }

    pub(crate) fn allocate(&self, ty: TypeIndex) -> &mut [u8] {
        self.arena.allocate(world().types[ty].size)
    }

    /// Records that the host has taken the owned handles.
    pub(crate) fn transfer_handles(&self) {
        self.loans.borrow().iter().for_each(Loan::transfer);
    }

    pub(crate) fn lower(&self, ty: TypeIndex, value: &Value, memory: &mut [u8]) -> Result<()> {
        let world = world();
        let ty = &world.types[ty];
        match &ty.shape {
            Shape::Bool => memory[0] = value.is_truthy().into(),
            Shape::Integer { is_signed } => write(memory, ty.size, integer(ty, *is_signed, value)?),
            Shape::Float => {
                let number = value.as_number().ok_or_else(|| type_error("expected a number"))?;
                let bits = if ty.size == 4 { (number as f32).to_bits().into() } else { number.to_bits() };
                write(memory, ty.size, bits);
            }
            Shape::String => self.lower_text(value, memory)?,
            Shape::Bytes if value.is_string() => self.lower_text(value, memory)?,
            Shape::Bytes => {
                let bytes = self.copy_bytes(value)?;
                write_list(memory, bytes, bytes.len());
            }
            Shape::List(item) => {
                let (length, size) = (length_of(value)?, world.types[*item].size);
                let items = self.arena.allocate(length.saturating_mul(size));
                for (index, memory) in items.chunks_exact_mut(size).enumerate() {
                    self.lower(*item, &value.item(index)?, memory)?;
                }
                write_list(memory, items, length);
            }
            Shape::Tuple(fields) => {
                for (index, Field { offset, ty }) in fields.iter().enumerate() {
                    self.lower(*ty, &value.item(index)?, &mut memory[*offset..])?;
                }
            }
            Shape::Record(names, fields) => {
                for (name, Field { offset, ty }) in names.iter().zip(fields) {
                    self.lower(*ty, &value.get(world.atoms[*name])?, &mut memory[*offset..])?;
                }
            }
            Shape::Variant(variant) => self.lower_variant(variant, value, memory)?,
            Shape::Own(endpoint) | Shape::Borrow(endpoint) => {
                let loan = Loan::new(value, *endpoint, matches!(ty.shape, Shape::Own(_)))?;
                write(memory, 4, loan.number().into());
                self.loans.borrow_mut().push(loan);
            }
        }
        Ok(())
    }

    /// Lowers what an export has returned or thrown. Only a `result` has a case for the latter.
    pub(crate) fn lower_outcome(&self, ty: TypeIndex, outcome: Result, memory: &mut [u8]) -> Result<()> {
        let Shape::Variant(variant @ Variant { style: Style::Result, .. }) = &world().types[ty].shape else {
            return self.lower(ty, &outcome?, memory);
        };
        match outcome {
            Ok(value) => self.lower_case(variant, 0, &value, memory),
            Err(thrown) => self.lower_case(variant, 1, &thrown, memory).map_err(|_| thrown),
        }
    }

    fn lower_text(&self, value: &Value, memory: &mut [u8]) -> Result<()> {
        value.with_utf8(|text| write_list(memory, self.arena.copy(text), text.len()))
    }

    /// Copies a `Uint8Array`, or an array of numbers.
    pub(crate) fn copy_bytes(&self, value: &Value) -> Result<&mut [u8]> {
        if value.is_bytes() {
            return value.with_bytes(|bytes| self.arena.copy(bytes));
        }
        let bytes = self.arena.allocate(length_of(value)?);
        for (index, byte) in bytes.iter_mut().enumerate() {
            *byte = value.item(index)?.as_number().ok_or_else(|| type_error("expected bytes"))? as u8;
        }
        Ok(bytes)
    }

    fn lower_variant(&self, variant: &Variant, value: &Value, memory: &mut [u8]) -> Result<()> {
        let world = world();
        let case_of = |tag: &Value| {
            let case = tag.position_in(variant.cases.iter().map(|(name, _)| world.atoms[*name]));
            case.ok_or_else(|| {
                let names = Vec::from_iter(variant.cases.iter().map(|(name, _)| world.names[*name].as_str()));
                type_error(&format!("expected one of the cases {}", names.join(", ")))
            })
        };
        match variant.style {
            Style::Nullable => self.lower_case(variant, (!value.is_nullish()).into(), value, memory),
            Style::Enum => self.lower_case(variant, case_of(value)?, value, memory),
            Style::Tagged | Style::Result => {
                self.lower_case(variant, case_of(&value.get(world.tag)?)?, &value.get(world.val)?, memory)
            }
        }
    }

    fn lower_case(&self, variant: &Variant, case: usize, payload: &Value, memory: &mut [u8]) -> Result<()> {
        write(memory, variant.tag_size, case as u64);
        match variant.cases[case].1 {
            Some(ty) => self.lower(ty, payload, &mut memory[variant.payload_offset..]),
            None => Ok(()),
        }
    }
}

fn write_list(memory: &mut [u8], items: &[u8], length: usize) {
    write(memory, 4, items.as_ptr() as u64);
    write(&mut memory[4..], 4, length as u64);
}

/// Rejects objects without a length, such as an `ArrayBuffer`, which would otherwise become an empty list.
fn length_of(list: &Value) -> Result<usize> {
    let length = if list.is_object() { list.get(world().length)?.as_number() } else { None };
    length.map(|length| length as usize).ok_or_else(|| type_error("expected an array"))
}

fn integer(ty: &Type, is_signed: bool, value: &Value) -> Result<u64> {
    let bits = 8 * ty.size as u32;
    let half = (1u64 << (bits - 1)) as f64;
    let range = if is_signed { -half..half } else { 0.0..2.0 * half };
    let converted = match value.as_number() {
        Some(number) if range.contains(&number) && number.trunc() == number => {
            Some(if is_signed { number as i64 as u64 } else { number as u64 })
        }
        None if bits == 64 => value.as_bigint(),
        _ => None,
    };
    converted.ok_or_else(|| {
        type_error(&format!("expected an integer of type {}{bits}", if is_signed { 's' } else { 'u' }))
    })
}
