//! The world's imports, as modules of functions and classes.

use shardloom_engine_abi::{Endpoint, Field, Import, Resource, SLOT_COUNT, Shape, Signature};

use crate::flat::{flatten, unflatten};
use crate::lift::lift_result;
use crate::lower::Lowering;
use crate::tasks::{self, Operation, RETURNED};
use crate::value::{Result, Value, error, type_error};
use crate::world::world;
use crate::{handles, host, native};

pub(crate) fn define_modules() -> Result<()> {
    let world = world();
    let classes = world.resources.iter().enumerate().map(|(index, resource)| class(index, resource));
    let classes = classes.collect::<Result<Vec<_>>>()?;
    for interface in &world.interfaces {
        let mut members = Vec::new();
        for import in &interface.functions {
            members.push((import.name, function(import)?));
        }
        for index in &interface.resources {
            members.push((world.resources[*index].name, classes[*index].clone()));
        }
        let default = Value::object()?;
        let mut exports = vec![("default".to_owned(), default.clone())];
        for (name, member) in members {
            default.define(world.atoms[name], member.clone())?;
            exports.push((world.names[name].clone(), member));
        }
        native::module(&interface.id, exports)?;
    }
    Ok(())
}

fn class(index: usize, resource: &'static Resource) -> Result {
    let world = world();
    let prototype = handles::new_prototype(Endpoint::Resource(index))?;
    for import in &resource.methods {
        let length = parameters_of(&import.signature).len() - 1;
        let body =
            move |this: &Value, arguments: &[Value]| call(import, &mut [this].into_iter().chain(arguments));
        prototype
            .define(world.atoms[import.name], native::function(&world.names[import.name], length, body)?)?;
    }
    let length = resource.constructor.as_ref().map_or(0, |import| parameters_of(&import.signature).len());
    let class = native::class(&world.names[resource.name], length, &prototype, move |_, arguments| {
        let constructor = resource.constructor.as_ref();
        call(constructor.ok_or_else(|| type_error("the resource has no constructor"))?, &mut arguments.iter())
    })?;
    for import in &resource.statics {
        class.define(world.atoms[import.name], function(import)?)?;
    }
    Ok(class)
}

fn function(import: &'static Import) -> Result {
    let length = parameters_of(&import.signature).len();
    native::function(&world().names[import.name], length, move |_, arguments| {
        call(import, &mut arguments.iter())
    })
}

pub(crate) fn parameters_of(signature: &Signature) -> &'static [Field] {
    let Shape::Tuple(fields) = &world().types[signature.parameters].shape else { return &[] };
    fields
}

fn call(import: &'static Import, arguments: &mut dyn Iterator<Item = &Value>) -> Result {
    let (world, signature) = (world(), &import.signature);
    if host::IS_BUILDING.get() {
        let name = &world.names[import.name];
        return Err(error(&format!(
            "the host's function `{name}` works only during a call, not in top-level code"
        )));
    }
    if import.is_async {
        tasks::expect_task()?;
    }
    let lowering = Lowering::new();
    let parameters = lowering.allocate(signature.parameters);
    for (field, argument) in parameters_of(signature).iter().zip(arguments) {
        lowering.lower(field.ty, argument, &mut parameters[field.offset..])?;
    }
    let mut slots: host::Slots = [0; SLOT_COUNT];
    let mut slot_count = 1;
    if signature.are_parameters_flat {
        flatten(signature.parameters, parameters, &mut slots);
        slot_count = world.types[signature.parameters].slots;
    } else {
        slots[0] = parameters.as_ptr() as u64;
    }
    let result = signature.result.map_or(&mut [][..], |ty| lowering.allocate(ty));
    slots[slot_count] = result.as_mut_ptr() as u64;

    handles::drop_collected();
    let status = host::call_with_slots(import.function, &mut slots) as u32;
    lowering.transfer_handles();
    if let (Some(ty), true) = (signature.result, signature.is_result_flat) {
        unflatten(ty, &slots, result);
    }
    if !import.is_async {
        return lift_result(signature.result, result);
    }
    let (subtask, state) = (status >> 4, status & 0xf);
    if state == RETURNED {
        return Value::settled_promise(lift_result(signature.result, result));
    }
    let result = &raw const *result;
    let finish = move |state| {
        // SAFETY: the memory belongs to the lowering, which is still alive.
        let outcome = (state == RETURNED).then(|| lift_result(signature.result, unsafe { &*result }));
        drop(lowering);
        outcome.unwrap_or_else(|| Err(error("async import cancelled")))
    };
    tasks::wait(subtask, Operation::Subtask, Box::new(finish))
}
