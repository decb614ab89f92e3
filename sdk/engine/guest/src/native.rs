//! JavaScript functions and modules that are written in Rust.

use std::cell::RefCell;
use std::ffi::{CString, c_int};
use std::{mem, slice};

use rquickjs_sys::{self as qjs, JSContext, JSModuleDef, JSValue};

use crate::realm::context;
use crate::value::{Result, Value, check, exception};

/// Takes `this` and the arguments. Missing arguments are `undefined`, up to the function's length.
type Body = &'static dyn Fn(&Value, &[Value]) -> Result;
pub(crate) type ModuleExports = Vec<(String, Value)>;

thread_local! {
    /// Each body with its length, by the function's magic number.
    static BODIES: RefCell<Vec<(Body, usize)>> = const { RefCell::new(Vec::new()) };
    /// The modules that have not been evaluated yet.
    static MODULES: RefCell<Vec<(*mut JSModuleDef, ModuleExports)>> = const { RefCell::new(Vec::new()) };
}

/// Creates a function. Its body is never freed, so only the build does this.
pub(crate) fn function(
    name: &str,
    length: usize,
    body: impl Fn(&Value, &[Value]) -> Result + 'static,
) -> Result {
    create(qjs::JSCFunctionEnum_JS_CFUNC_generic_magic, name, length, Box::leak(Box::new(body)))
}

/// Creates a class.
pub(crate) fn class(
    name: &str,
    length: usize,
    prototype: &Value,
    construct: impl Fn(&Value, &[Value]) -> Result + 'static,
) -> Result {
    let kind = qjs::JSCFunctionEnum_JS_CFUNC_constructor_magic;
    let class = create(kind, name, length, Box::leak(Box::new(construct)))?;
    // SAFETY: both values are alive.
    check(unsafe { qjs::JS_SetConstructor(context(), class.raw(), prototype.raw()) })?;
    Ok(class)
}

fn create(kind: qjs::JSCFunctionEnum, name: &str, length: usize, body: Body) -> Result {
    type WithMagic = unsafe extern "C" fn(*mut JSContext, JSValue, c_int, *mut JSValue, c_int) -> JSValue;
    let magic = BODIES.with_borrow_mut(|bodies| {
        bodies.push((body, length));
        bodies.len() as c_int - 1
    });
    let name = CString::new(name).unwrap_or_default();
    // SAFETY: QuickJS casts the pointer back to the type that `kind` stands for.
    Value::checked(unsafe {
        let dispatch = mem::transmute::<WithMagic, qjs::JSCFunction>(dispatch);
        qjs::JS_NewCFunction2(context(), dispatch, name.as_ptr(), length as c_int, kind, magic)
    })
}

unsafe extern "C" fn dispatch(
    _: *mut JSContext,
    this: JSValue,
    count: c_int,
    arguments: *mut JSValue,
    magic: c_int,
) -> JSValue {
    let (body, length) = BODIES.with_borrow(|bodies| bodies[magic as usize]);
    let arguments = match length.max(count as usize) {
        0 => &[],
        // SAFETY: QuickJS pads the arguments to the function's length, and keeps them alive.
        count => unsafe { slice::from_raw_parts(arguments.cast(), count) },
    };
    // SAFETY: QuickJS keeps `this` alive.
    into_raw(body(unsafe { Value::borrowed(&this) }, arguments))
}

/// Converts a result to the return value of a C function.
pub(crate) fn into_raw(result: Result) -> JSValue {
    // SAFETY: QuickJS takes over an owned value.
    result.map_or_else(|thrown| unsafe { qjs::JS_Throw(context(), thrown.into_raw()) }, Value::into_raw)
}

/// Makes a module available to `import`.
pub(crate) fn module(name: &str, exports: ModuleExports) -> Result<()> {
    let name = CString::new(name).unwrap_or_default();
    // SAFETY: the context copies the name, and owns the module.
    let module = unsafe { qjs::JS_NewCModule(context(), name.as_ptr(), Some(evaluate_module)) };
    if module.is_null() {
        return Err(exception());
    }
    for (name, _) in &exports {
        let name = CString::new(name.as_str()).unwrap_or_default();
        // SAFETY: as above.
        check(unsafe { qjs::JS_AddModuleExport(context(), module, name.as_ptr()) })?;
    }
    MODULES.with_borrow_mut(|modules| modules.push((module, exports)));
    Ok(())
}

unsafe extern "C" fn evaluate_module(context: *mut JSContext, module: *mut JSModuleDef) -> c_int {
    let found =
        MODULES.with_borrow_mut(|modules| modules.extract_if(.., |(known, _)| *known == module).next());
    for (name, value) in found.into_iter().flat_map(|(_, exports)| exports) {
        let name = CString::new(name).unwrap_or_default();
        // SAFETY: the module has declared this export, and takes over the value.
        if unsafe { qjs::JS_SetModuleExport(context, module, name.as_ptr(), value.into_raw()) } < 0 {
            return -1;
        }
    }
    0
}
