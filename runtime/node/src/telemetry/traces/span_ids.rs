//! Ids of spans: random, but for those of guests, which have given theirs an id already.

use std::cell::Cell;

use opentelemetry::{SpanId, TraceId};
use opentelemetry_sdk::trace::{IdGenerator, RandomIdGenerator};

thread_local! {
    /// The id of the next span that begins on this thread.
    static NEXT: Cell<Option<SpanId>> = const { Cell::new(None) };
}

/// Makes them for a tracer, which has no other way to be given one.
#[derive(Debug, Default)]
pub(crate) struct SpanIds(RandomIdGenerator);

/// Begins a span with this id.
pub(crate) fn with_id<T>(id: SpanId, begin: impl FnOnce() -> T) -> T {
    NEXT.set(Some(id));
    let begun = begin();
    NEXT.set(None);
    begun
}

impl IdGenerator for SpanIds {
    fn new_trace_id(&self) -> TraceId {
        self.0.new_trace_id()
    }

    fn new_span_id(&self) -> SpanId {
        NEXT.take().unwrap_or_else(|| self.0.new_span_id())
    }
}
