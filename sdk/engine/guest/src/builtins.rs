//! The module `#engine`. `sdk/javascript/src/engine.d.ts` documents it.

use rquickjs_sys::{JSContext, JSValue};

use crate::realm::context;
use crate::value::{Result, Value, atom, type_error};
use crate::{build_io, channels, host, jobs, native};

unsafe extern "C" {
    /// From the patch `plain-json`.
    fn JS_StringifyPlain(context: *mut JSContext, value: JSValue, is_exact: bool) -> JSValue;
}

type Function = fn(&Value) -> Result;

const FUNCTIONS: [(&str, Function); 10] = [
    ("encode", |text| text.with_utf8(Value::bytes)?),
    ("decode", decode),
    ("exactJson", exact_json),
    ("createChannel", channels::create),
    ("onIdle", |callback| {
        jobs::on_idle(callback.clone());
        Ok(Value::UNDEFINED)
    }),
    ("hasJobs", |_| Ok(Value::boolean(jobs::has_jobs()))),
    ("setHooks", |hooks| jobs::set_hooks(hooks).map(|()| Value::UNDEFINED)),
    ("takeBuildInput", |_| Value::bytes(&build_io::take_input())),
    ("setBuildOutput", |text| text.with_utf8(build_io::set_output).map(|()| Value::UNDEFINED)),
    ("fillAtBuild", |bytes| match host::IS_BUILDING.get() {
        true => bytes.with_bytes(host::fill_at_build).map(|()| bytes.clone()),
        false => Err(type_error("the build has ended")),
    }),
];

pub(crate) fn define() -> Result<()> {
    let mut exports = Vec::new();
    for (name, function) in FUNCTIONS {
        exports
            .push((name.to_owned(), native::function(name, 1, move |_, arguments| function(&arguments[0]))?));
    }
    native::module("#engine", exports)?;
    // QuickJS's own function would read the wall clock.
    let now = native::function("now", 0, |_, _| Ok(Value::number(host::monotonic_milliseconds())))?;
    Value::global().get(atom("performance"))?.define(atom("now"), now)
}

fn exact_json(value: &Value) -> Result {
    // SAFETY: the context and the value are alive.
    Value::checked(unsafe { JS_StringifyPlain(context(), value.raw(), true) })
}

fn decode(bytes: &Value) -> Result {
    bytes.with_bytes(|bytes| {
        if str::from_utf8(bytes).is_ok() { Value::string(bytes) } else { Ok(Value::UNDEFINED) }
    })?
}
