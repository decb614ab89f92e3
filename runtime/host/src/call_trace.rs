//! The spans that a guest adds to the trace of its call.

use std::fmt;
use std::sync::Arc;
use std::time::SystemTime;

/// Maximum spans per call. Further spans are dropped.
const SPANS_MAX: u32 = 128;

/// A span recorded by a guest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GuestSpan {
    /// The `traceparent` of the call.
    pub traceparent: String,
    /// The span ID, as 16 hexadecimal digits.
    pub id: String,
    /// The ID of the parent span.
    pub parent: String,
    pub name: String,
    /// The start and end times, by the guest's clock.
    pub time: (SystemTime, SystemTime),
    pub attributes: Vec<(String, String)>,
    /// The error message, if the span failed.
    pub error: Option<String>,
}

/// The destination for guest spans. The default discards them.
#[derive(Clone, Default)]
pub struct SpanSink(pub(crate) Option<Arc<dyn Fn(GuestSpan) + Send + Sync>>);

impl SpanSink {
    pub fn new(sink: impl Fn(GuestSpan) + Send + Sync + 'static) -> SpanSink {
        SpanSink(Some(Arc::new(sink)))
    }
}

impl fmt::Debug for SpanSink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SpanSink").field(&self.0.is_some()).finish()
    }
}

/// The trace that a call belongs to, and the number of spans that its guest may still add.
#[derive(Debug, Default)]
pub(crate) struct CallTrace {
    pub(crate) traceparent: Option<String>,
    pub(crate) spans_left: u32,
}

impl CallTrace {
    pub(crate) fn from_headers(headers: &[(String, String)]) -> CallTrace {
        let traceparent = headers.iter().find(|(name, _)| name == "traceparent").map(|(_, value)| value);
        CallTrace { traceparent: traceparent.cloned(), spans_left: SPANS_MAX }
    }
}
