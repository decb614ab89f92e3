//! Futures, and streams of bytes. A reader has `read()`, and a writer `write(value)`. Each returns a promise,
//! which has `cancel()` unless it has completed immediately.

use shardloom_engine_abi::{ChannelEnd, Endpoint};

use crate::handles::{self, Loan};
use crate::lift::lift;
use crate::lower::Lowering;
use crate::tasks::{self, Operation};
use crate::value::{Result, Value, atom, type_error};
use crate::world::world;
use crate::{host, native};

/// The most bytes that one read of a stream returns.
const READ_BYTES_MAX: usize = 64 << 10;

/// The status of a copy that has to wait. Any other status has a count above its four lowest bits.
const BLOCKED: u32 = u32::MAX;
const COMPLETED: u32 = 0;
const DROPPED: u32 = 1;

pub(crate) fn define_prototypes() -> Result<()> {
    for index in 0..world().channels.len() {
        let read = native::function("read", 0, move |this, _| read(index, this))?;
        handles::new_prototype(Endpoint::Reader(index))?.define(atom("read"), read)?;
        let write = native::function("write", 1, move |this, arguments| write(index, this, &arguments[0]))?;
        handles::new_prototype(Endpoint::Writer(index))?.define(atom("write"), write)?;
    }
    Ok(())
}

/// Returns the reader and the writer of a new stream or future.
pub(crate) fn create(spelling: &Value) -> Result {
    let channels = &world().channels;
    let index = spelling.with_utf8(|text| channels.iter().position(|one| one.spelling.as_bytes() == text))?;
    let index = index.ok_or_else(|| type_error("no import uses a stream or future of this type"))?;
    tasks::expect_task()?;
    let numbers = host::call_with_slots(channels[index].new, &mut [0]);
    let reader = handles::wrap(Endpoint::Reader(index), numbers as u32)?;
    Value::array(&mut [reader, handles::wrap(Endpoint::Writer(index), (numbers >> 32) as u32)?])
}

/// Resolves to the value or to some bytes. Resolves to null at the end, and if it is cancelled.
fn read(index: usize, this: &Value) -> Result {
    let channel = &world().channels[index];
    let loan = Loan::new(this, Endpoint::Reader(index), true)?;
    if loan.handle().is_done.get() {
        return Value::settled_promise(Ok(Value::NULL));
    }
    let size = channel.payload.map_or(READ_BYTES_MAX, |ty| world().types[ty].size);
    // Clearing the buffer would touch all of its pages.
    let mut buffer = Vec::<u64>::with_capacity(size.div_ceil(8));
    let address = buffer.as_mut_ptr().cast::<u8>();
    copy(&channel.reader, loan, address, size, move |count| {
        let length = if channel.payload.is_some() { count * size } else { count };
        // SAFETY: the host has written these bytes, and the buffer is still alive.
        let bytes = unsafe { std::slice::from_raw_parts(address, length) };
        let result = match channel.payload {
            _ if count == 0 => Ok(Value::NULL),
            Some(ty) => lift(ty, bytes),
            None => Value::bytes(bytes),
        };
        drop(buffer);
        result
    })
}

/// Resolves to the number of bytes or values written, which is zero if the reader is gone.
fn write(index: usize, this: &Value, value: &Value) -> Result {
    let channel = &world().channels[index];
    let loan = Loan::new(this, Endpoint::Writer(index), true)?;
    if loan.handle().is_done.get() {
        return Value::settled_promise(Ok(Value::number(0.0)));
    }
    let lowering = Lowering::new();
    let memory = match channel.payload {
        Some(ty) => lowering.allocate(ty),
        None => lowering.copy_bytes(value)?,
    };
    if let Some(ty) = channel.payload {
        lowering.lower(ty, value, memory)?;
    }
    let (address, length) = (memory.as_mut_ptr(), memory.len());
    copy(&channel.writer, loan, address, length, move |count| {
        if count > 0 {
            lowering.transfer_handles();
        }
        Ok(Value::number(count as f64))
    })
}

/// Starts a copy. `finish` owns the memory, and gets the number of items that were copied.
fn copy(
    end: &ChannelEnd,
    loan: Loan,
    address: *mut u8,
    length: usize,
    finish: impl FnOnce(usize) -> Result + 'static,
) -> Result {
    tasks::expect_task()?;
    let (Endpoint::Reader(index) | Endpoint::Writer(index) | Endpoint::Resource(index)) =
        loan.handle().endpoint;
    let is_future = world().channels[index].payload.is_some();
    let number = loan.number();
    let status = host::builtin(end.copy, [number, address as u32, length as u32]);
    let finish = move |status: u32| {
        let has_value = is_future && status & 0xf == COMPLETED;
        loan.handle().is_done.set(has_value || status & 0xf == DROPPED);
        finish(if is_future { has_value.into() } else { status as usize >> 4 })
    };
    match status {
        BLOCKED => tasks::wait(number, Operation::Copy { cancel: end.cancel }, Box::new(finish)),
        _ => Value::settled_promise(finish(status)),
    }
}
