//! The steps that `sdk/javascript/bin/engine.js` runs at build time. It writes their inputs with `input`, and
//! reads their output or error message.
//!
//! One instance compiles the module, and another evaluates its bytecode, so that the snapshot has none of the
//! compiler's garbage.

use std::ffi::{c_int, c_void};
use std::{ptr, slice};

use rquickjs_sys::{self as qjs, JSRuntime};

use crate::build_io::{self, Input, set_output, take_input};
use crate::realm::{self, context, runtime};
use crate::value::{Result, Value, atom, check, error, exception};
use crate::{builtins, channels, exports, handles, host, imports, jobs, world};

/// The size of the stack in linear memory, which starts at address 0. This is the linker's default.
const STACK_BYTES: usize = 1 << 20;
/// The part of it that stays free for creating the error of a stack overflow.
const STACK_RESERVE_BYTES: usize = 48 << 10;

unsafe extern "C" {
    /// From the patch `immortal-snapshot`.
    fn JS_FreezeHeap(runtime: *mut JSRuntime);
    /// Unless the module calls this itself, the linker wraps every export in the C library's start and exit.
    safe fn __wasm_call_ctors();
}

#[unsafe(no_mangle)]
extern "C" fn stack_bytes() -> usize {
    STACK_BYTES
}

/// Takes the seed of the hash tables, and the world's description.
#[unsafe(no_mangle)]
extern "C" fn initialize() -> bool {
    unsafe extern "C" fn read_seed(seed: *mut c_void, address: *mut u8, length: qjs::size_t) -> c_int {
        // SAFETY: QuickJS passes the options' seed, and a buffer of this length. Only a new runtime and a new
        // context call this function.
        let (seed, buffer) =
            unsafe { (&*seed.cast::<Input>(), slice::from_raw_parts_mut(address, length as usize)) };
        buffer.iter_mut().zip(seed.iter().cycle()).for_each(|(byte, seed)| *byte = *seed);
        0
    }
    __wasm_call_ctors();
    let seed = take_input();
    let options = qjs::JSRuntimeOptions {
        version: qjs::JS_RUNTIME_OPTIONS_VERSION as c_int,
        malloc_functions: ptr::null(),
        malloc_opaque: ptr::null_mut(),
        random_bytes: Some(read_seed),
        random_opaque: ptr::from_ref(&seed).cast_mut().cast(),
    };
    // SAFETY: creating the first runtime and context cannot fail, because memory is still plentiful.
    unsafe {
        let runtime = qjs::JS_NewRuntime3(&options);
        qjs::JS_SetMaxStackSize(runtime, (STACK_BYTES - STACK_RESERVE_BYTES) as qjs::size_t);
        realm::set(runtime, qjs::JS_NewContext(runtime));
    }
    drop(seed);
    step(|| {
        let description = postcard::from_bytes(&take_input());
        world::bind(description.map_err(|_| error("the engine and its linker are from different builds"))?);
        handles::define_class()?;
        channels::define_prototypes()?;
        imports::define_modules()?;
        builtins::define()
    })
}

/// Takes a module's source with a terminating zero, and returns its bytecode.
#[unsafe(no_mangle)]
extern "C" fn compile() -> bool {
    step(|| {
        let source = take_input();
        let (text, length) = (source.as_ptr().cast(), source.len() as qjs::size_t - 1);
        let flags = (qjs::JS_EVAL_TYPE_MODULE | qjs::JS_EVAL_FLAG_COMPILE_ONLY) as c_int;
        // SAFETY: the source is terminated, and the bytecode is copied before the instance is discarded.
        unsafe {
            let module = Value::checked(qjs::JS_Eval(context(), text, length, c"bundle.js".as_ptr(), flags))?;
            let mut size = 0;
            let flags = qjs::JS_WRITE_OBJ_BYTECODE as c_int;
            let bytecode = qjs::JS_WriteObject(context(), &mut size, module.raw(), flags);
            if bytecode.is_null() {
                return Err(exception());
            }
            set_output(slice::from_raw_parts(bytecode, size as usize));
        }
        Ok(())
    })
}

/// Takes a module's bytecode, and runs its top-level code. Returns the text given to `setBuildOutput`.
#[unsafe(no_mangle)]
extern "C" fn evaluate() -> bool {
    step(|| {
        let module = {
            let bytecode = take_input();
            let (length, flags) = (bytecode.len() as qjs::size_t, qjs::JS_READ_OBJ_BYTECODE as c_int);
            // SAFETY: the same engine has written the bytecode, and QuickJS copies it.
            Value::checked(unsafe { qjs::JS_ReadObject(context(), bytecode.as_ptr(), length, flags) })?
        };
        // SAFETY: the value is a module, and the evaluation takes over one reference to it.
        let evaluation = unsafe {
            check(qjs::JS_ResolveModule(context(), module.raw()))?;
            Value::checked(qjs::JS_EvalFunction(context(), module.clone().into_raw()))?
        };
        evaluation.mark_as_handled();
        jobs::run();
        evaluation
            .outcome()
            .unwrap_or_else(|| Err(error("top-level code awaits a promise that nothing can settle")))?;
        // SAFETY: the value is a module.
        let namespace =
            unsafe { qjs::JS_GetModuleNamespace(context(), qjs::JS_VALUE_GET_PTR(module.raw()).cast()) };
        exports::bind(&Value::checked(namespace)?)
    })
}

/// Prepares the memory for its snapshot.
#[unsafe(no_mangle)]
extern "C" fn freeze() {
    build_io::clear();
    host::IS_BUILDING.set(false);
    // SAFETY: no JavaScript is running.
    unsafe {
        qjs::JS_RunGC(runtime());
        JS_FreezeHeap(runtime());
    }
}

fn step(run: impl FnOnce() -> Result<()>) -> bool {
    let Err(thrown) = run() else { return true };
    let message = thrown.to_text().unwrap_or_else(|_| "an exception".into());
    let stack = thrown.get(atom("stack")).and_then(|stack| stack.to_text()).unwrap_or_default();
    let frames = stack.lines().filter(|line| line.starts_with("    at "));
    set_output(Vec::from_iter([message.as_str()].into_iter().chain(frames)).join("\n").as_bytes());
    false
}
