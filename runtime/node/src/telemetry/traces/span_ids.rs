//! Span IDs, which are random except for guest spans, whose IDs the guest has already chosen.

use std::cell::Cell;

use opentelemetry::{SpanId, TraceId};
use opentelemetry_sdk::trace::{IdGenerator, RandomIdGenerator};

thread_local! {
    /// ID of the next span started on this thread.
    static NEXT: Cell<Option<SpanId>> = const { Cell::new(None) };
}

/// ID generator for a tracer. This is the only way to give a span a specific ID.
#[derive(Debug, Default)]
pub(crate) struct SpanIdGenerator(RandomIdGenerator);

/// Runs `start`, giving this ID to the span that it starts.
pub(crate) fn with_id<T>(id: SpanId, start: impl FnOnce() -> T) -> T {
    NEXT.set(Some(id));
    let started = start();
    NEXT.set(None);
    started
}

impl IdGenerator for SpanIdGenerator {
    fn new_trace_id(&self) -> TraceId {
        self.0.new_trace_id()
    }

    fn new_span_id(&self) -> SpanId {
        NEXT.take().unwrap_or_else(|| self.0.new_span_id())
    }
}
