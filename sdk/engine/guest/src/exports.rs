//! Calls from the host to the module's exports.

use std::cell::{Cell, RefCell};

use shardloom_engine_abi::{Export, SLOT_COUNT};

use crate::flat::unflatten;
use crate::heap::{Arena, Block};
use crate::host::Slots;
use crate::imports::parameters_of;
use crate::lift::lift;
use crate::lower::Lowering;
use crate::results::lower_result;
use crate::value::{Result, Value, type_error};
use crate::world::world;
use crate::{handles, jobs, tasks};

thread_local! {
    /// The `this` and the function of each export.
    static TARGETS: Cell<&'static [(Value, Value)]> = const { Cell::new(&[]) };
    /// The flat arguments and result of an export, which the glue writes and reads.
    static SLOTS: Cell<Slots> = const { Cell::new([0; SLOT_COUNT]) };
    /// The result of a synchronous export, until the host has read it.
    static RESULT: RefCell<Option<Lowering>> = const { RefCell::new(None) };
}

/// Finds the world's exports in a module's namespace.
pub(crate) fn bind(namespace: &Value) -> Result<()> {
    let world = world();
    let target_of = |export: &Export| {
        let this = match export.interface {
            Some(name) => namespace.get(world.atoms[name])?,
            None => namespace.clone(),
        };
        let function = if this.is_object() { this.get(world.atoms[export.name])? } else { Value::UNDEFINED };
        if !function.is_function() {
            return Err(type_error(&format!("the module does not export `{}`", world.names[export.name])));
        }
        Ok((this, function))
    };
    TARGETS.set(world.exports.iter().map(target_of).collect::<Result<Vec<_>>>()?.leak());
    Ok(())
}

#[unsafe(no_mangle)]
extern "C" fn slots() -> *mut Slots {
    SLOTS.with(Cell::as_ptr)
}

#[unsafe(no_mangle)]
extern "C" fn call_export(index: usize) {
    let export = &world().exports[index];
    let (this, function) = &TARGETS.get()[index];
    let arguments = lift_arguments(export).unwrap_or_else(|thrown| jobs::abort(thrown));
    let run = move || function.call(this, &arguments);
    let result = if export.task_return.is_some() {
        tasks::start(export, run).into()
    } else {
        let outcome = run();
        jobs::run();
        let (lowering, slots) = lower_result(export, outcome);
        handles::drop_collected();
        RESULT.set(Some(lowering));
        slots[0]
    };
    SLOTS.with(|slots| slots.as_array_of_cells()[0].set(result));
}

#[unsafe(no_mangle)]
extern "C" fn free_result() {
    RESULT.take();
}

fn lift_arguments(export: &Export) -> Result<Vec<Value>> {
    let signature = &export.signature;
    let (slots, size) = (SLOTS.get(), world().types[signature.parameters].size);
    let lift_all = |memory: &[u8]| {
        parameters_of(signature).iter().map(|field| lift(field.ty, &memory[field.offset..])).collect()
    };
    if !signature.are_parameters_flat {
        // SAFETY: the host has allocated the parameters for this call.
        return lift_all(unsafe { Block::adopt(slots[0], size) }.bytes());
    }
    let arena = Arena::new();
    let memory = arena.allocate(size);
    unflatten(signature.parameters, &slots, memory);
    lift_all(memory)
}
