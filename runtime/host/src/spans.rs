//! `wasi:otel`: lets a guest add spans to the trace of its call.
//!
//! The interface is an unstable draft, so its functions are linked under whichever version a component
//! imports, using the types below. A guest can only add to the trace of the current call.

use std::time::{Duration, SystemTime};

use wasmtime::component::{ComponentType, Lift, LinkerInstance, Lower, flags};

use crate::call_trace::{CallTrace, GuestSpan};
use crate::guest::Guest;

/// Maximum attributes retained per span.
const ATTRIBUTES_MAX: usize = 32;
/// Maximum characters retained per name or value.
const CHARS_MAX: usize = 1_000;

/// Parses the call's `traceparent` into trace ID, span ID and flags. Without a trace they are all zeros, as
/// the specification requires.
fn span_context(call: &CallTrace) -> SpanContext {
    let parts: Vec<&str> = call.traceparent.as_deref().unwrap_or_default().split('-').collect();
    let (trace, span, is_sampled) = match parts[..] {
        [_, trace, span, flags] => (trace.to_owned(), span.to_owned(), flags.ends_with(['1', '3'])),
        _ => ("0".repeat(32), "0".repeat(16), false),
    };
    let trace_flags = if is_sampled { TraceFlags::SAMPLED } else { TraceFlags::default() };
    SpanContext { trace_id: trace, span_id: span, trace_flags, is_remote: true, trace_state: Vec::new() }
}

flags! {
    TraceFlags {
        #[component(name = "sampled")]
        const SAMPLED;
    }
}

#[derive(Debug, Clone, ComponentType, Lift, Lower)]
#[component(record)]
struct SpanContext {
    #[component(name = "trace-id")]
    trace_id: String,
    #[component(name = "span-id")]
    span_id: String,
    #[component(name = "trace-flags")]
    trace_flags: TraceFlags,
    #[component(name = "is-remote")]
    is_remote: bool,
    #[component(name = "trace-state")]
    trace_state: Vec<(String, String)>,
}

#[derive(Debug, Clone, Copy, ComponentType, Lift, Lower)]
#[component(record)]
struct Datetime {
    #[component(name = "seconds")]
    seconds: u64,
    #[component(name = "nanoseconds")]
    nanoseconds: u32,
}

#[derive(Debug, Clone, ComponentType, Lift, Lower)]
#[component(record)]
struct Attribute {
    #[component(name = "key")]
    key: String,
    /// JSON-encoded.
    #[component(name = "value")]
    value: String,
}

#[derive(Debug, Clone, Copy, ComponentType, Lift, Lower)]
#[component(enum)]
#[repr(u8)]
#[expect(dead_code, reason = "guests choose")]
enum SpanKind {
    #[component(name = "client")]
    Client,
    #[component(name = "server")]
    Server,
    #[component(name = "producer")]
    Producer,
    #[component(name = "consumer")]
    Consumer,
    #[component(name = "internal")]
    Internal,
}

#[derive(Debug, Clone, ComponentType, Lift, Lower)]
#[component(record)]
struct Event {
    #[component(name = "name")]
    name: String,
    #[component(name = "time")]
    time: Datetime,
    #[component(name = "attributes")]
    attributes: Vec<Attribute>,
}

#[derive(Debug, Clone, ComponentType, Lift, Lower)]
#[component(record)]
struct Link {
    #[component(name = "span-context")]
    span_context: SpanContext,
    #[component(name = "attributes")]
    attributes: Vec<Attribute>,
}

#[derive(Debug, Clone, ComponentType, Lift, Lower)]
#[component(variant)]
enum Status {
    #[component(name = "unset")]
    Unset,
    #[component(name = "ok")]
    Ok,
    #[component(name = "error")]
    Error(String),
}

#[derive(Debug, Clone, ComponentType, Lift, Lower)]
#[component(record)]
struct Scope {
    #[component(name = "name")]
    name: String,
    #[component(name = "version")]
    version: Option<String>,
    #[component(name = "schema-url")]
    schema_url: Option<String>,
    #[component(name = "attributes")]
    attributes: Vec<Attribute>,
}

#[derive(Debug, Clone, ComponentType, Lift, Lower)]
#[component(record)]
struct SpanData {
    #[component(name = "span-context")]
    span_context: SpanContext,
    #[component(name = "parent-span-id")]
    parent_span_id: String,
    #[component(name = "span-kind")]
    span_kind: SpanKind,
    #[component(name = "name")]
    name: String,
    #[component(name = "start-time")]
    start_time: Datetime,
    #[component(name = "end-time")]
    end_time: Datetime,
    #[component(name = "attributes")]
    attributes: Vec<Attribute>,
    #[component(name = "events")]
    events: Vec<Event>,
    #[component(name = "links")]
    links: Vec<Link>,
    #[component(name = "status")]
    status: Status,
    #[component(name = "instrumentation-scope")]
    instrumentation_scope: Scope,
    #[component(name = "dropped-attributes")]
    dropped_attributes: u32,
    #[component(name = "dropped-events")]
    dropped_events: u32,
    #[component(name = "dropped-links")]
    dropped_links: u32,
}

/// Links the interface. One function was renamed between drafts, and is linked under both names.
pub(crate) fn link(instance: &mut LinkerInstance<'_, Guest>) -> wasmtime::Result<()> {
    instance.func_wrap("on-start", |_, (_,): (SpanContext,)| Ok(()))?;
    instance.func_wrap("on-end", |mut store, (span,): (SpanData,)| {
        store.data_mut().record_span(span);
        Ok(())
    })?;
    for name in ["current-span-context", "outer-span-context"] {
        instance.func_wrap(name, |store, (): ()| Ok((span_context(&store.data().trace),)))?;
    }
    Ok(())
}

impl Guest {
    fn record_span(&mut self, span: SpanData) {
        let (Some(sink), Some(traceparent)) = (&self.spans.0, &self.trace.traceparent) else { return };
        let Some(spans_left) = self.trace.spans_left.checked_sub(1) else { return };
        self.trace.spans_left = spans_left;
        let truncate = |text: String| text.chars().take(CHARS_MAX).collect::<String>();
        let attributes = span.attributes.into_iter().take(ATTRIBUTES_MAX);
        sink(GuestSpan {
            traceparent: traceparent.clone(),
            id: span.span_context.span_id,
            parent: span.parent_span_id,
            name: truncate(span.name),
            time: (to_system_time(span.start_time), to_system_time(span.end_time)),
            attributes: attributes
                .map(|attribute| (truncate(attribute.key), truncate(attribute.value)))
                .collect(),
            error: match span.status {
                Status::Error(message) => Some(truncate(message)),
                Status::Unset | Status::Ok => None,
            },
        });
    }
}

fn to_system_time(time: Datetime) -> SystemTime {
    // Clamp the time, because the guest can pass any value.
    let since_epoch = Duration::new(time.seconds.min(u64::from(u32::MAX)), time.nanoseconds.min(999_999_999));
    SystemTime::UNIX_EPOCH + since_epoch
}
