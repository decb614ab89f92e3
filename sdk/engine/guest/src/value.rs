//! Owned JavaScript values.
//!
//! Every unsafe block here passes the only context, and values that this type keeps alive.
#![expect(clippy::undocumented_unsafe_blocks, reason = "the module's comment covers all of them")]

use std::ffi::{CString, c_int, c_void};
use std::mem::ManuallyDrop;
use std::{ptr, slice};

use rquickjs_sys::{self as qjs, JSAtom, JSRuntime, JSValue};

use crate::heap::Block;
use crate::realm::{context, runtime};

/// The error is the thrown value.
pub(crate) type Result<T = Value> = std::result::Result<T, Value>;

/// Takes the context's pending exception.
pub(crate) fn exception() -> Value {
    Value(unsafe { qjs::JS_GetException(context()) })
}

/// Converts a status that is negative after an exception.
pub(crate) fn check(status: c_int) -> Result<()> {
    if status < 0 { Err(exception()) } else { Ok(()) }
}

pub(crate) fn type_error(message: &str) -> Value {
    let message = CString::new(message).unwrap_or_default();
    unsafe { qjs::JS_ThrowTypeError(context(), c"%s".as_ptr(), message.as_ptr()) };
    exception()
}

pub(crate) fn error(message: &str) -> Value {
    let message = CString::new(message).unwrap_or_default();
    unsafe { qjs::JS_ThrowPlainError(context(), c"%s".as_ptr(), message.as_ptr()) };
    exception()
}

/// Returns a property key that is never freed.
pub(crate) fn atom(name: &str) -> JSAtom {
    unsafe { qjs::JS_NewAtomLen(context(), name.as_ptr().cast(), name.len() as qjs::size_t) }
}

#[repr(transparent)]
pub(crate) struct Value(JSValue);

impl Value {
    pub(crate) const UNDEFINED: Value = Value(qjs::JS_UNDEFINED);
    pub(crate) const NULL: Value = Value(qjs::JS_NULL);

    /// Takes ownership of the result of a QuickJS function.
    pub(crate) fn checked(raw: JSValue) -> Result {
        if unsafe { qjs::JS_IsException(raw) } { Err(exception()) } else { Ok(Value(raw)) }
    }

    /// # Safety
    /// The value must be alive.
    pub(crate) unsafe fn borrowed(raw: &JSValue) -> &Value {
        unsafe { &*ptr::from_ref(raw).cast() }
    }

    pub(crate) fn raw(&self) -> JSValue {
        self.0
    }

    pub(crate) fn into_raw(self) -> JSValue {
        ManuallyDrop::new(self).0
    }

    pub(crate) fn boolean(value: bool) -> Value {
        Value(if value { qjs::JS_TRUE } else { qjs::JS_FALSE })
    }

    pub(crate) fn number(value: f64) -> Value {
        Value(qjs::JS_NewFloat64(value))
    }

    pub(crate) fn bigint(bits: u64, is_signed: bool) -> Result {
        Value::checked(match is_signed {
            true => unsafe { qjs::JS_NewBigInt64(context(), bits as i64) },
            false => unsafe { qjs::JS_NewBigUint64(context(), bits) },
        })
    }

    pub(crate) fn string(utf8: &[u8]) -> Result {
        Value::checked(unsafe {
            qjs::JS_NewStringLen(context(), utf8.as_ptr().cast(), utf8.len() as qjs::size_t)
        })
    }

    pub(crate) fn of_atom(atom: JSAtom) -> Result {
        Value::checked(unsafe { qjs::JS_AtomToString(context(), atom) })
    }

    pub(crate) fn bytes(bytes: &[u8]) -> Result {
        Value::checked(unsafe {
            qjs::JS_NewUint8ArrayCopy(context(), bytes.as_ptr(), bytes.len() as qjs::size_t)
        })
    }

    /// Creates a `Uint8Array` without copying the block.
    pub(crate) fn of_block(block: Block) -> Result {
        unsafe extern "C" fn reallocate(
            runtime: *mut JSRuntime,
            _: *mut c_void,
            block: *mut c_void,
            size: qjs::size_t,
        ) -> *mut c_void {
            unsafe { qjs::js_realloc_rt(runtime, block, size) }
        }
        if block.bytes().is_empty() {
            return Value::bytes(&[]);
        }
        let block = ManuallyDrop::new(block);
        let (address, length) = (block.bytes().as_ptr().cast_mut(), block.bytes().len() as qjs::size_t);
        Value::checked(unsafe {
            qjs::JS_NewUint8Array(context(), address, length, Some(reallocate), ptr::null_mut(), false)
        })
    }

    pub(crate) fn object() -> Result {
        Value::checked(unsafe { qjs::JS_NewObject(context()) })
    }

    /// Creates an array, and leaves `undefined` in place of the items.
    pub(crate) fn array(items: &mut [Value]) -> Result {
        let array = unsafe { qjs::JS_NewArrayFrom(context(), items.len() as c_int, items.as_ptr().cast()) };
        for item in items {
            item.0 = qjs::JS_UNDEFINED;
        }
        Value::checked(array)
    }

    pub(crate) fn global() -> Value {
        Value(unsafe { qjs::JS_GetGlobalObject(context()) })
    }

    /// Returns a promise, and the functions that resolve and reject it.
    pub(crate) fn promise() -> Result<(Value, [Value; 2])> {
        let mut functions = [qjs::JS_UNDEFINED; 2];
        let promise =
            Value::checked(unsafe { qjs::JS_NewPromiseCapability(context(), functions.as_mut_ptr()) })?;
        Ok((promise, functions.map(Value)))
    }

    pub(crate) fn settled_promise(outcome: Result) -> Result {
        let (Ok(value) | Err(value)) = &outcome;
        Value::checked(unsafe { qjs::JS_NewSettledPromise(context(), outcome.is_err(), value.0) })
    }

    /// Keeps a promise's rejection from counting as unhandled.
    pub(crate) fn mark_as_handled(&self) {
        unsafe { qjs::JS_PromiseMarkAsHandled(context(), self.0) }
    }

    /// Returns what `await` would, or `None` for a pending promise.
    pub(crate) fn outcome(&self) -> Option<Result> {
        let result = || Value(unsafe { qjs::JS_PromiseResult(context(), self.0) });
        match unsafe { qjs::JS_PromiseState(context(), self.0) } {
            qjs::JSPromiseStateEnum_JS_PROMISE_PENDING => None,
            qjs::JSPromiseStateEnum_JS_PROMISE_FULFILLED => Some(Ok(result())),
            qjs::JSPromiseStateEnum_JS_PROMISE_REJECTED => Some(Err(result())),
            _ => Some(Ok(self.clone())),
        }
    }

    pub(crate) fn is_nullish(&self) -> bool {
        self.0 == qjs::JS_UNDEFINED || self.0 == qjs::JS_NULL
    }

    pub(crate) fn is_object(&self) -> bool {
        unsafe { qjs::JS_IsObject(self.0) }
    }

    pub(crate) fn is_string(&self) -> bool {
        unsafe { qjs::JS_IsString(self.0) }
    }

    pub(crate) fn is_function(&self) -> bool {
        unsafe { qjs::JS_IsFunction(context(), self.0) }
    }

    pub(crate) fn is_truthy(&self) -> bool {
        unsafe { qjs::JS_ToBool(context(), self.0) > 0 }
    }

    pub(crate) fn as_number(&self) -> Option<f64> {
        match unsafe { qjs::JS_VALUE_GET_NORM_TAG(self.0) } {
            qjs::JS_TAG_INT => Some(unsafe { qjs::JS_VALUE_GET_INT(self.0) }.into()),
            qjs::JS_TAG_FLOAT64 => Some(unsafe { qjs::JS_VALUE_GET_FLOAT64(self.0) }),
            _ => None,
        }
    }

    /// Returns the low 64 bits of a BigInt.
    pub(crate) fn as_bigint(&self) -> Option<u64> {
        let mut bits = 0;
        let is_converted =
            unsafe { qjs::JS_IsBigInt(self.0) && qjs::JS_ToBigInt64(context(), &mut bits, self.0) == 0 };
        is_converted.then_some(bits as u64)
    }

    /// Passes the contents of a `Uint8Array` to a function, which must not run JavaScript.
    pub(crate) fn with_bytes<T>(&self, read: impl FnOnce(&mut [u8]) -> T) -> Result<T> {
        let mut length = 0;
        let address = unsafe { qjs::JS_GetUint8Array(context(), &mut length, self.0) };
        if address.is_null() {
            return Err(exception());
        }
        Ok(read(unsafe { slice::from_raw_parts_mut(address, length as usize) }))
    }

    pub(crate) fn is_bytes(&self) -> bool {
        unsafe { qjs::JS_GetTypedArrayType(self.0) == qjs::JSTypedArrayEnum_JS_TYPED_ARRAY_UINT8 as c_int }
    }

    /// Converts the value to a string, and passes its UTF-8 to a function. A lone surrogate becomes U+FFFD.
    pub(crate) fn with_utf8<T>(&self, read: impl FnOnce(&[u8]) -> T) -> Result<T> {
        let mut length = 0;
        let address = unsafe { qjs::JS_ToCStringLen2(context(), &mut length, self.0, false) };
        if address.is_null() {
            return Err(exception());
        }
        let text = unsafe { slice::from_raw_parts(address.cast(), length as usize) };
        let result = match text.is_ascii() || !text.windows(2).any(is_surrogate) {
            true => read(text),
            false => read(&without_surrogates(text)),
        };
        unsafe { qjs::JS_FreeCString(context(), address) };
        Ok(result)
    }

    pub(crate) fn to_text(&self) -> Result<String> {
        self.with_utf8(|text| String::from_utf8_lossy(text).into_owned())
    }

    /// Returns the position of a string among atoms.
    pub(crate) fn position_in(&self, mut atoms: impl Iterator<Item = JSAtom>) -> Option<usize> {
        let own = self.is_string().then(|| unsafe { qjs::JS_ValueToAtom(context(), self.0) })?;
        let position = atoms.position(|atom| atom == own);
        unsafe { qjs::JS_FreeAtom(context(), own) };
        position
    }

    pub(crate) fn get(&self, name: JSAtom) -> Result {
        Value::checked(unsafe { qjs::JS_GetProperty(context(), self.0, name) })
    }

    pub(crate) fn item(&self, index: usize) -> Result {
        Value::checked(unsafe { qjs::JS_GetPropertyUint32(context(), self.0, index as u32) })
    }

    pub(crate) fn define(&self, name: JSAtom, value: Value) -> Result<()> {
        let flags = qjs::JS_PROP_C_W_E as c_int;
        check(unsafe { qjs::JS_DefinePropertyValue(context(), self.0, name, value.into_raw(), flags) })
    }

    pub(crate) fn call(&self, this: &Value, arguments: &[Value]) -> Result {
        let (count, arguments) = (arguments.len() as c_int, arguments.as_ptr().cast_mut().cast());
        Value::checked(unsafe { qjs::JS_Call(context(), self.0, this.0, count, arguments) })
    }
}

impl Clone for Value {
    fn clone(&self) -> Value {
        Value(unsafe { qjs::JS_DupValueRT(runtime(), self.0) })
    }
}

impl Drop for Value {
    fn drop(&mut self) {
        if unsafe { qjs::JS_VALUE_HAS_REF_COUNT(self.0) } {
            unsafe { qjs::JS_FreeValueRT(runtime(), self.0) }
        }
    }
}

/// QuickJS encodes a lone surrogate in three bytes that start with these two.
fn is_surrogate(bytes: &[u8]) -> bool {
    bytes[0] == 0xed && bytes[1] >= 0xa0
}

fn without_surrogates(text: &[u8]) -> Vec<u8> {
    let mut repaired = text.to_vec();
    for (index, _) in text.windows(2).enumerate().filter(|(_, bytes)| is_surrogate(bytes)) {
        repaired[index..index + 3].copy_from_slice("\u{fffd}".as_bytes());
    }
    repaired
}
