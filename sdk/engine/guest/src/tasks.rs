//! The running calls of asynchronous exports, and the host operations that they wait for.
//!
//! An operation belongs to the task that was running when it started. A task exits when it has returned its
//! result and has no operation left.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ffi::c_int;

use rquickjs_sys::{self as qjs, JSContext, JSValue};
use shardloom_engine_abi::{CoreFunction, Export, Waiting};

use crate::realm::context;
use crate::value::{Result, Value, error, type_error};
use crate::world::world;
use crate::{handles, host, jobs, native, results};

/// The return codes of an export and its callback. `WAIT` has a waitable set above its four lowest bits.
const EXIT: u32 = 0;
const WAIT: u32 = 2;
/// The events from a subtask, a stream or a future. A request to cancel the task is not among them, and is
/// ignored.
const OPERATION_EVENTS: std::ops::RangeInclusive<u32> = 1..=5;

/// The state of a subtask that has returned. Earlier states are smaller, and cancelled ones larger.
pub(crate) const RETURNED: u32 = 2;

pub(crate) enum Operation {
    Subtask,
    Copy { cancel: CoreFunction },
}

/// Converts an operation's final status to its outcome.
type Finish = Box<dyn FnOnce(u32) -> Result>;

struct PendingOperation {
    operation: Operation,
    task: usize,
    promise: Value,
    resolve_and_reject: [Value; 2],
    finish: Finish,
}

/// A slot for a task. It keeps its waitable set for the next one.
#[derive(Default)]
struct Task {
    is_active: bool,
    set: Option<u32>,
    operation_count: usize,
    /// The export and its promise, until the task has returned.
    result: Option<(&'static Export, Value)>,
}

thread_local! {
    static TASKS: RefCell<Vec<Task>> = const { RefCell::new(Vec::new()) };
    static RUNNING: Cell<Option<usize>> = const { Cell::new(None) };
    /// By the number of the waitable.
    static OPERATIONS: RefCell<BTreeMap<u32, PendingOperation>> = const { RefCell::new(BTreeMap::new()) };
}

fn waiting() -> &'static Waiting {
    world().waiting.as_ref().expect("a world with tasks has the built-ins")
}

fn with_task<T>(index: usize, change: impl FnOnce(&mut Task) -> T) -> T {
    TASKS.with_borrow_mut(|tasks| change(&mut tasks[index]))
}

pub(crate) fn expect_task() -> Result<usize> {
    RUNNING.get().ok_or_else(|| type_error("only an asynchronous call can wait for the host"))
}

/// Runs an asynchronous export until it has to wait.
pub(crate) fn start(export: &'static Export, run: impl FnOnce() -> Result) -> u32 {
    let index = TASKS.with_borrow_mut(|tasks| {
        let index = tasks.iter().position(|task| !task.is_active).unwrap_or(tasks.len());
        tasks.resize_with(tasks.len().max(index + 1), Task::default);
        tasks[index].is_active = true;
        index
    });
    RUNNING.set(Some(index));
    let promise = run().or_else(|thrown| Value::settled_promise(Err(thrown)));
    let promise = promise.unwrap_or_else(|thrown| jobs::abort(thrown));
    promise.mark_as_handled();
    with_task(index, |task| task.result = Some((export, promise)));
    let code = proceed(index);
    if code != EXIT {
        host::builtin(waiting().context_set, [index as u32]);
    }
    code
}

/// The callback of all asynchronous exports.
#[unsafe(no_mangle)]
extern "C" fn resume(event: u32, waitable: u32, status: u32) -> u32 {
    let index = host::builtin(waiting().context_get, []) as usize;
    RUNNING.set(Some(index));
    let is_final =
        |pending: &PendingOperation| !matches!(pending.operation, Operation::Subtask) || status >= RETURNED;
    if OPERATION_EVENTS.contains(&event)
        && let Some(pending) = take_operation(waitable, is_final)
    {
        if let Operation::Copy { .. } = pending.operation {
            host::builtin(waiting().join, [waitable, 0]);
        }
        settle(waitable, pending, status);
    }
    proceed(index)
}

fn proceed(index: usize) -> u32 {
    jobs::run();
    let outcome = with_task(index, |task| task.result.as_ref().and_then(|(_, promise)| promise.outcome()));
    if let Some(outcome) = outcome
        && let Some((export, _)) = with_task(index, |task| task.result.take())
    {
        results::return_from_task(export, outcome);
    }
    handles::drop_collected();
    RUNNING.set(None);
    match with_task(index, |task| (task.set.filter(|_| task.operation_count > 0), task.result.is_some())) {
        (Some(set), _) => WAIT | set << 4,
        (None, true) => jobs::abort(error("the call awaits a promise that nothing can settle")),
        (None, false) => {
            with_task(index, |task| task.is_active = false);
            EXIT
        }
    }
}

/// Returns a promise for the outcome of an operation, with the method `cancel`.
pub(crate) fn wait(waitable: u32, operation: Operation, finish: Finish) -> Result {
    // The host may already use the operation's memory, so there is no way back.
    let (promise, resolve_and_reject) =
        cancellable_promise(waitable).unwrap_or_else(|thrown| jobs::abort(thrown));
    let task = expect_task()?;
    let set = with_task(task, |task| {
        task.operation_count += 1;
        *task.set.get_or_insert_with(|| host::builtin(waiting().set_new, []))
    });
    host::builtin(waiting().join, [waitable, set]);
    let pending = PendingOperation { operation, task, promise: promise.clone(), resolve_and_reject, finish };
    OPERATIONS.with_borrow_mut(|operations| operations.insert(waitable, pending));
    Ok(promise)
}

fn cancellable_promise(waitable: u32) -> Result<(Value, [Value; 2])> {
    let (promise, resolve_and_reject) = Value::promise()?;
    let mut data = [Value::number(waitable.into()).into_raw()];
    // SAFETY: QuickJS copies the data.
    let cancel = unsafe { qjs::JS_NewCFunctionData(context(), Some(cancel), 0, 0, 1, data.as_mut_ptr()) };
    promise.define(world().cancel, Value::checked(cancel)?)?;
    Ok((promise, resolve_and_reject))
}

/// Waits for the host to confirm, and settles the promise. Does nothing after the operation has ended.
unsafe extern "C" fn cancel(
    _: *mut JSContext,
    this: JSValue,
    _: c_int,
    _: *mut JSValue,
    _: c_int,
    data: *mut JSValue,
) -> JSValue {
    // SAFETY: the function was created with one value.
    let waitable = unsafe { Value::borrowed(&*data) }.as_number().unwrap_or_default() as u32;
    // The host reuses numbers, and another task would never notice that its last operation is gone.
    let is_own =
        |pending: &PendingOperation| pending.promise.raw() == this && Some(pending.task) == RUNNING.get();
    if let Some(pending) = take_operation(waitable, is_own) {
        host::builtin(waiting().join, [waitable, 0]);
        let function = match pending.operation {
            Operation::Subtask => waiting().subtask_cancel,
            Operation::Copy { cancel } => cancel,
        };
        settle(waitable, pending, host::builtin(function, [waitable]));
    }
    native::into_raw(Ok(Value::UNDEFINED))
}

fn take_operation(
    waitable: u32,
    applies: impl FnOnce(&PendingOperation) -> bool,
) -> Option<PendingOperation> {
    OPERATIONS.with_borrow_mut(|operations| {
        applies(operations.get(&waitable)?).then(|| operations.remove(&waitable)).flatten()
    })
}

fn settle(waitable: u32, pending: PendingOperation, status: u32) {
    with_task(pending.task, |task| task.operation_count -= 1);
    if let Operation::Subtask = pending.operation {
        host::builtin(waiting().subtask_drop, [waitable]);
    }
    let [resolve, reject] = &pending.resolve_and_reject;
    let settled = match (pending.finish)(status) {
        Ok(value) => resolve.call(&Value::UNDEFINED, &[value]),
        Err(thrown) => reject.call(&Value::UNDEFINED, &[thrown]),
    };
    if let Err(thrown) = settled {
        jobs::abort(thrown);
    }
}
