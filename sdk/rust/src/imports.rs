//! The component's imports and exports, as defined in `wit/`. This module exists only on WebAssembly.

pub(crate) mod http;
pub(crate) mod sockets;

use std::rc::Rc;
use std::sync::Once;
use std::time::Duration;

use crate::call::Request;
use crate::host::{Host, Level, Place, Row};
use crate::state_error::StateError;
use crate::{AskError, Call, Dates, Due, Failure, Handler, State, Timer};

pub use crate::bindings;

use bindings::exports::shardloom::shard::handler;
use bindings::shardloom::shard::{
    binary_feed, calendar, erasure, expiry, feed, messages, questions, ranges, shard_info, store, timers,
    transaction,
};
use bindings::wasi::{config, logging::logging};

/// Runs `handler` on one request.
///
/// # Errors
/// Returns the handler's failure.
pub fn answer(request: handler::Request, handler: Handler) -> Result<handler::Reply, handler::Failure> {
    log_panics();
    let host: Rc<dyn Host> = Rc::new(Imports);
    let handler::Request { key, method, headers, body } = request;
    let call = Call::new(Request { key, method, headers, body }, Rc::clone(&host));
    match handler(&call, &mut State::new(host)) {
        Ok(reply) => Ok(handler::Reply { headers: reply.headers, body: reply.body }),
        Err(failure) => Err(match failure {
            Failure::Invalid(text) => handler::Failure::Invalid(text),
            Failure::NotFound(text) => handler::Failure::NotFound(text),
            Failure::Conflict(text) => handler::Failure::Conflict(text),
            Failure::Failed(text) => handler::Failure::Failed(text),
        }),
    }
}

/// Logs panic messages. A panic becomes a trap, which has a location but no message, and a guest has no
/// stderr.
fn log_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        std::panic::set_hook(Box::new(|panic| {
            logging::log(logging::Level::Critical, "panic", &panic.to_string().replace('\n', " "));
        }));
    });
}

/// The [`Host`] that calls the component's imports.
struct Imports;

impl Host for Imports {
    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        store::get(key)
    }

    fn set(&self, key: &[u8], value: &[u8]) -> Result<(), StateError> {
        store::set(key, value).map_err(from_store_error)
    }

    fn set_for(&self, key: &[u8], value: &[u8], ttl: Duration) -> Result<(), StateError> {
        expiry::set(None, key, value, milliseconds(ttl)).map_err(from_store_error)
    }

    fn delete(&self, key: &[u8]) -> Result<(), StateError> {
        store::delete(key).map_err(from_store_error)
    }

    fn scan(&self, start: &[u8], end: Option<&[u8]>, rows_max: u32) -> Vec<Row> {
        store::scan(start, end, rows_max)
    }

    fn scan_reverse(&self, start: &[u8], end: Option<&[u8]>, rows_max: u32) -> Vec<Row> {
        // The only errors concern buckets and streamed responses, and a shard handler uses neither.
        ranges::scan(None, start, end, rows_max, true).unwrap_or_else(|message| panic!("{message}"))
    }

    fn set_timer(&self, name: &str, due: Due, method: &str, body: &[u8]) -> Result<(), StateError> {
        let due = match due {
            Due::After(after) => timers::Due::After(milliseconds(after)),
            Due::At(time) => timers::Due::At(time),
            Due::Every(every) => timers::Due::Every(milliseconds(every)),
        };
        timers::set(name, due, method, body).map_err(from_timer_error)
    }

    fn cancel_timer(&self, name: &str) -> Result<bool, StateError> {
        timers::cancel(name).map_err(from_timer_error)
    }

    fn timers(&self, after: Option<&str>, timers_max: u32) -> Vec<Timer> {
        let timer = |timers::Timer { name, due_at, every, method, body }| Timer {
            name,
            due_at,
            every: every.map(Duration::from_millis),
            method,
            body,
        };
        timers::list(after, timers_max).into_iter().map(timer).collect()
    }

    fn send(&self, workload: Option<&str>, key: &str, method: &str, body: &[u8]) -> Result<(), StateError> {
        messages::send(workload, key, method, body).map_err(|error| match error {
            messages::MessageError::Invalid(message) => StateError::Invalid(message),
            messages::MessageError::Refused(message) => StateError::Refused(message),
            messages::MessageError::TooLarge(message) => StateError::TooLarge(message),
            messages::MessageError::QuotaExceeded => StateError::QuotaExceeded,
            messages::MessageError::Closed => StateError::Closed,
        })
    }

    fn place(&self) -> Place {
        let shard_info::Place { shard, shard_count, epoch, node, workload, version } = shard_info::current();
        Place { shard, shard_count, epoch, node, workload, version }
    }

    fn config(&self, key: &str) -> Option<String> {
        // A node reads settings from memory, so this cannot fail.
        config::store::get(key).ok().flatten()
    }

    fn log(&self, level: Level, context: &str, message: &str) {
        let level = match level {
            Level::Trace => logging::Level::Trace,
            Level::Debug => logging::Level::Debug,
            Level::Info => logging::Level::Info,
            Level::Warn => logging::Level::Warn,
            Level::Error => logging::Level::Error,
            Level::Critical => logging::Level::Critical,
        };
        logging::log(level, context, message);
    }
}

/// Sets a calendar timer. Changes nothing on error.
pub(crate) fn repeat_timer(
    name: &str,
    dates: Dates<'_>,
    method: &str,
    body: &[u8],
) -> Result<(), StateError> {
    let Dates { every, first, zone } = dates;
    let dates = calendar::Dates { every: every.into(), first: first.into(), zone: zone.into() };
    calendar::repeat(name, &dates, method, body).map_err(from_timer_error)
}

/// Erases the call's object.
pub(crate) fn erase() -> Result<(), StateError> {
    erasure::erase().map_err(|error| match error {
        store::StoreError::TooLarge(message) => StateError::Invalid(message),
        error => from_store_error(error),
    })
}

/// Drops the call's changes so far.
pub(crate) fn discard() {
    transaction::discard();
}

/// Queries an object of `workload`, which defaults to the current one.
pub(crate) fn query(
    workload: Option<&str>,
    key: &str,
    method: &str,
    body: &[u8],
) -> Result<Vec<u8>, AskError> {
    questions::ask(workload, key, method, body).map_err(|error| match error {
        questions::AskError::Invalid(message) => AskError::Invalid(message),
        questions::AskError::Refused(message) => AskError::Refused(message),
        questions::AskError::Declined(message) => AskError::Declined(message),
        questions::AskError::Failed(message) => AskError::Failed(message),
    })
}

/// Publishes an event after the call commits.
pub(crate) fn publish(topic: &str, data: &str) -> Result<(), StateError> {
    feed::publish(topic, data).map_err(from_feed_error)
}

/// Sends an ephemeral event immediately.
pub(crate) fn hint(topic: &str, data: &str) -> Result<(), StateError> {
    feed::hint(topic, data).map_err(from_feed_error)
}

/// Publishes a binary event after the call commits.
pub(crate) fn publish_binary(topic: &str, data: &[u8]) -> Result<(), StateError> {
    binary_feed::publish(topic, data).map_err(from_feed_error)
}

/// Sends a binary ephemeral event immediately.
pub(crate) fn hint_binary(topic: &str, data: &[u8]) -> Result<(), StateError> {
    binary_feed::hint(topic, data).map_err(from_feed_error)
}

pub(crate) fn sleep(duration: Duration) {
    bindings::wasi::clocks0_2_0::monotonic_clock::subscribe_duration(nanoseconds(duration)).block();
}

fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// Rechecks subscribers after the call commits.
pub(crate) fn recheck(topic: &str) -> Result<(), StateError> {
    feed::recheck(topic).map_err(from_feed_error)
}

fn from_feed_error(error: feed::FeedError) -> StateError {
    match error {
        feed::FeedError::Invalid(message) => StateError::Invalid(message),
        feed::FeedError::TooLarge(message) => StateError::TooLarge(message),
        feed::FeedError::Refused(message) => StateError::Refused(message),
    }
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn from_timer_error(error: timers::TimerError) -> StateError {
    match error {
        timers::TimerError::Invalid(message) => StateError::Invalid(message),
        timers::TimerError::TooLarge(message) => StateError::TooLarge(message),
        timers::TimerError::QuotaExceeded => StateError::QuotaExceeded,
        timers::TimerError::Closed => StateError::Closed,
    }
}

fn from_store_error(error: store::StoreError) -> StateError {
    match error {
        store::StoreError::TooLarge(message) => StateError::TooLarge(message),
        store::StoreError::QuotaExceeded => StateError::QuotaExceeded,
        store::StoreError::Closed => StateError::Closed,
    }
}
