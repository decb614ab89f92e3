//! The objects that stand for the host's resources, streams and futures.

use std::cell::{Cell, RefCell};
use std::ptr;

use rquickjs_sys::{self as qjs, JSClassID, JSRuntime, JSValue};
use shardloom_engine_abi::{CoreFunction, Endpoint};

use crate::realm::{context, runtime};
use crate::value::{Result, Value, atom, check, type_error};
use crate::world::world;
use crate::{host, native};

pub(crate) struct Handle {
    pub(crate) endpoint: Endpoint,
    /// The index in the instance's table. Zero once it is dropped or transferred.
    number: Cell<u32>,
    /// The number of calls and copies that use it.
    loans: Cell<u32>,
    /// Whether a stream or future can copy no more.
    pub(crate) is_done: Cell<bool>,
}

impl Handle {
    fn drop_function(&self) -> CoreFunction {
        match self.endpoint {
            Endpoint::Resource(index) => world().resources[index].drop,
            Endpoint::Reader(index) => world().channels[index].reader.drop,
            Endpoint::Writer(index) => world().channels[index].writer.drop,
        }
    }

    /// Dropping the writer of a future without a value traps.
    fn can_be_dropped(&self) -> bool {
        let Endpoint::Writer(index) = self.endpoint else { return true };
        world().channels[index].payload.is_none() || self.is_done.get()
    }
}

thread_local! {
    static CLASS: Cell<JSClassID> = const { Cell::new(0) };
    static PROTOTYPES: RefCell<Vec<(Endpoint, Value)>> = const { RefCell::new(Vec::new()) };
    /// Handles whose objects have been freed. A finalizer can run where the host must not be called.
    static COLLECTED: RefCell<Vec<(CoreFunction, u32)>> = const { RefCell::new(Vec::new()) };
}

pub(crate) fn define_class() -> Result<()> {
    let definition = qjs::JSClassDef {
        class_name: c"Handle".as_ptr(),
        finalizer: Some(finalize),
        gc_mark: None,
        call: None,
        exotic: ptr::null_mut(),
    };
    // SAFETY: the runtime copies the definition.
    check(unsafe {
        CLASS.set(qjs::JS_NewClassID(runtime(), &mut 0));
        qjs::JS_NewClass(runtime(), CLASS.get(), &definition)
    })
}

unsafe extern "C" fn finalize(_: *mut JSRuntime, object: JSValue) {
    // SAFETY: `wrap` has given each object of the class a boxed handle.
    let handle = unsafe { Box::from_raw(qjs::JS_GetOpaque(object, CLASS.get()).cast::<Handle>()) };
    if handle.number.get() != 0 && handle.can_be_dropped() {
        COLLECTED.with_borrow_mut(|collected| collected.push((handle.drop_function(), handle.number.get())));
    }
}

pub(crate) fn drop_collected() {
    while let Some((function, number)) = COLLECTED.with_borrow_mut(Vec::pop) {
        host::builtin(function, [number]);
    }
}

/// Creates the prototype of an endpoint's objects, with `[Symbol.dispose]()`.
pub(crate) fn new_prototype(endpoint: Endpoint) -> Result {
    let prototype = Value::object()?;
    let symbol = Value::global().get(atom("Symbol"))?.get(atom("dispose"))?;
    // SAFETY: the symbol is alive.
    let key = unsafe { qjs::JS_ValueToAtom(context(), symbol.raw()) };
    prototype.define(key, native::function("[Symbol.dispose]", 0, |this, _| dispose(this))?)?;
    PROTOTYPES.with_borrow_mut(|prototypes| prototypes.push((endpoint, prototype.clone())));
    Ok(prototype)
}

pub(crate) fn wrap(endpoint: Endpoint, number: u32) -> Result {
    let prototype = PROTOTYPES.with_borrow(|prototypes| {
        prototypes.iter().find(|(known, _)| *known == endpoint).map_or(qjs::JS_NULL, |(_, found)| found.raw())
    });
    // SAFETY: prototypes are never freed.
    let object = Value::checked(unsafe { qjs::JS_NewObjectProtoClass(context(), prototype, CLASS.get()) })?;
    let handle = Handle { endpoint, number: number.into(), loans: 0.into(), is_done: false.into() };
    // SAFETY: the object is of the class, whose finalizer frees the box.
    unsafe { qjs::JS_SetOpaque(object.raw(), Box::into_raw(Box::new(handle)).cast()) };
    Ok(object)
}

pub(crate) fn handle_of(object: &Value) -> Result<&Handle> {
    // SAFETY: the handle lives as long as its object. For any other value, the pointer is null.
    let handle = unsafe { qjs::JS_GetOpaque(object.raw(), CLASS.get()).cast::<Handle>().as_ref() };
    handle.ok_or_else(|| type_error("expected a resource"))
}

fn dispose(object: &Value) -> Result {
    let handle = handle_of(object)?;
    if handle.loans.get() > 0 || (handle.number.get() != 0 && !handle.can_be_dropped()) {
        return Err(type_error("the resource is in use"));
    }
    if let number @ 1.. = handle.number.take() {
        host::builtin(handle.drop_function(), [number]);
    }
    Ok(Value::UNDEFINED)
}

/// Keeps a handle valid while the host uses it.
pub(crate) struct Loan {
    object: Value,
    is_exclusive: bool,
}

impl Loan {
    pub(crate) fn new(object: &Value, endpoint: Endpoint, is_exclusive: bool) -> Result<Loan> {
        let handle = handle_of(object)?;
        if handle.endpoint != endpoint {
            return Err(type_error("the resource is of the wrong type"));
        }
        if handle.number.get() == 0 {
            return Err(type_error("the resource has been dropped or transferred"));
        }
        if is_exclusive && handle.loans.get() > 0 {
            return Err(type_error("the resource is in use"));
        }
        handle.loans.update(|loans| loans + 1);
        Ok(Loan { object: object.clone(), is_exclusive })
    }

    pub(crate) fn handle(&self) -> &Handle {
        handle_of(&self.object).ok().expect("`new` has checked the object")
    }

    pub(crate) fn number(&self) -> u32 {
        self.handle().number.get()
    }

    /// Invalidates the object of an exclusive loan, because the host now owns the handle.
    pub(crate) fn transfer(&self) {
        if self.is_exclusive {
            self.handle().number.set(0);
        }
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        self.handle().loans.update(|loans| loans - 1);
    }
}
