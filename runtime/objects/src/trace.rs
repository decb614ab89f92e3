//! The trace context that a message or a timer carries from the call that created it.
//!
//! The row of a traced timer or sent message ends with a suffix. Other rows are unchanged.
//!
//! ```text
//! trace ID (16 bytes), span ID (8), hops (1), 0xff
//! ```
//!
//! No row ends with `0xff` otherwise, because its last field is a varint or UTF-8. A received message has the
//! context in its headers instead.

/// The W3C header that identifies a request's trace.
pub const TRACEPARENT: &str = "traceparent";
/// The header with [`TraceParent::hops`]. Clients cannot set it.
pub const HOPS_HEADER: &str = "shardloom-trace-hops";
/// The longest chain of messages and timers in one trace. A timer that sets itself again, or two objects
/// that answer each other, would otherwise extend it forever.
pub const HOPS_MAX: u8 = 100;

pub(crate) const MARKER: u8 = 0xff;

/// A span of a sampled trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceParent {
    pub trace_id: u128,
    pub span_id: u64,
    /// The number of messages and timers from the start of the trace to this span.
    pub hops: u8,
}

impl TraceParent {
    /// Parses the value of `traceparent`. Returns `None` unless it is valid and sampled.
    pub fn parse(value: &str) -> Option<TraceParent> {
        let mut fields = value.split('-');
        let mut field = |digits: usize| {
            let is_hex = |text: &&str| text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
            let text = fields.next().filter(|text| text.len() == digits).filter(is_hex)?;
            u128::from_str_radix(text, 16).ok()
        };
        let (_version, trace_id, span_id, flags) = (field(2)?, field(32)?, field(16)? as u64, field(2)?);
        (trace_id != 0 && span_id != 0 && flags & 1 == 1).then_some(TraceParent {
            trace_id,
            span_id,
            hops: 0,
        })
    }

    /// Returns the trace of a request, if it is sampled.
    pub fn from_headers(headers: &[(String, String)]) -> Option<TraceParent> {
        let header = |wanted| headers.iter().find(|(name, _)| name == wanted).map(|(_, value)| value);
        let parent = TraceParent::parse(header(TRACEPARENT)?)?;
        let hops = header(HOPS_HEADER).and_then(|hops| hops.parse().ok()).unwrap_or(0);
        Some(TraceParent { hops, ..parent })
    }

    /// Returns the value of `traceparent`.
    pub fn header_value(self) -> String {
        format!("00-{:032x}-{:016x}-01", self.trace_id, self.span_id)
    }

    pub fn headers(self) -> [(String, String); 2] {
        [(TRACEPARENT.to_owned(), self.header_value()), (HOPS_HEADER.to_owned(), self.hops.to_string())]
    }

    /// Splits the row of a timer or a sent message into its contents and its trace.
    pub fn split_row(row: &[u8]) -> (&[u8], Option<TraceParent>) {
        let split = || {
            let (hops, rest) = row.strip_suffix(&[MARKER])?.split_last()?;
            let (rest, span_id) = rest.split_last_chunk()?;
            let (contents, trace_id) = rest.split_last_chunk()?;
            let (trace_id, span_id) = (u128::from_be_bytes(*trace_id), u64::from_be_bytes(*span_id));
            Some((contents, Some(TraceParent { trace_id, span_id, hops: *hops })))
        };
        split().unwrap_or((row, None))
    }

    pub(crate) fn append_to(self, row: &[u8]) -> Vec<u8> {
        [row, &self.trace_id.to_be_bytes(), &self.span_id.to_be_bytes(), &[self.hops, MARKER]].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARENT: TraceParent = TraceParent { trace_id: 1, span_id: 2, hops: 3 };

    #[test]
    fn only_valid_sampled_headers_are_traces() {
        assert_eq!(TraceParent::from_headers(&PARENT.headers()), Some(PARENT));
        let valid = PARENT.header_value();
        for (from, to) in [("2-01", "2-00"), ("1-0", "0-0"), ("2-", "0-"), ("-00", "-+0"), ("-01", "")] {
            assert_eq!(TraceParent::parse(&valid.replace(from, to)), None, "{from} -> {to}");
        }
    }
}
