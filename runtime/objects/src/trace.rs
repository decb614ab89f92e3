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

use shardloom_protocol::batch::{LARGE_ROWS_BYTES_MAX, ROW_BYTES_MAX};

use crate::key_layout::TIMERS;
use crate::limits::ENTRY_BYTES_MAX;
use crate::messages::StagedMessage;
use crate::state::Write;
use crate::timers::{Timer, TimerName, is_internal};

/// The W3C header that identifies a request's trace.
pub const TRACEPARENT: &str = "traceparent";
/// The header with [`TraceParent::hops`]. Clients cannot set it.
pub const HOPS_HEADER: &str = "shardloom-trace-hops";
/// The longest chain of messages and timers in one trace. A timer that sets itself again, or two objects
/// that answer each other, would otherwise extend it forever.
pub const HOPS_MAX: u8 = 100;

const MARKER: u8 = 0xff;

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

    /// Adds the trace to the new messages and one-time timers among a call's writes. The trace ends instead
    /// if the call is near the limits of a batch, because tracing must not make it fail.
    pub fn attach(self, writes: &mut [Write]) {
        if self.hops >= HOPS_MAX {
            return;
        }
        let mut entry_bytes: usize = writes.iter().map(|write| write.key.len()).sum();
        let (mut large_bytes, mut traced_rows) = (0, Vec::new());
        for Write { key, value } in writes {
            let Some(row) = value else { continue };
            if StagedMessage::from_row(key).is_some() || is_new_single_timer(key, row) {
                let traced = self.append_to(row);
                *(if traced.len() > ROW_BYTES_MAX { &mut large_bytes } else { &mut entry_bytes }) +=
                    traced.len();
                traced_rows.push((row, traced));
            }
        }
        if entry_bytes as u64 <= ENTRY_BYTES_MAX / 2 && large_bytes <= LARGE_ROWS_BYTES_MAX {
            for (row, traced) in traced_rows {
                *row = traced.into();
            }
        }
    }
}

/// A timer that has failed keeps its own trace, so that all of its attempts have the same parent.
fn is_new_single_timer(key: &[u8], row: &[u8]) -> bool {
    key.first() == Some(&TIMERS)
        && TimerName::from_row(key).is_some_and(|timer| !is_internal(timer.name))
        && Timer::decode(row).is_ok_and(|timer| {
            timer.schedule.every.is_none() && timer.trouble.is_none() && timer.trace.is_none()
        })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;
    use shardloom_sharding::timers::{RunOutcome, Schedule};

    use super::*;
    use crate::key_layout::KeySpace;
    use crate::messages::{SentMessage, decode, encode};

    const PARENT: TraceParent = TraceParent { trace_id: 1, span_id: 2, hops: 3 };

    fn timer_write(name: &str, timer: &Timer) -> Write {
        TimerName { key: "k", name }.write(Some(timer)).unwrap()
    }

    fn attached(parent: TraceParent, write: Write) -> Bytes {
        let mut writes = [write];
        parent.attach(&mut writes);
        writes[0].value.clone().unwrap()
    }

    #[test]
    fn only_valid_sampled_headers_are_traces() {
        assert_eq!(TraceParent::from_headers(&PARENT.headers()), Some(PARENT));
        let valid = PARENT.header_value();
        for (from, to) in [("2-01", "2-00"), ("1-0", "0-0"), ("2-", "0-"), ("-00", "-+0"), ("-01", "")] {
            assert_eq!(TraceParent::parse(&valid.replace(from, to)), None, "{from} -> {to}");
        }
    }

    #[test]
    fn only_new_single_timers_are_traced() {
        let timer = |schedule| Timer::new(schedule, "m".into(), Bytes::new());
        let trace = |parent, name, timer: &Timer| Timer::decode(&attached(parent, timer_write(name, timer)));
        let single = timer(Schedule::once(5));
        let traced = trace(PARENT, "t", &single).unwrap();
        let suffix = [&[0; 15][..], &[1], &[0; 7], &[2, 3, 0xff]].concat();
        assert_eq!(traced.encode().unwrap(), [single.encode().unwrap(), suffix].concat());
        let retried = traced.after_run(RunOutcome::Failed, Some("trap".into()), 6).unwrap();
        assert_eq!(trace(TraceParent { span_id: 9, ..PARENT }, "t", &retried).unwrap().trace, Some(PARENT));
        for (parent, name, timer) in [
            (PARENT, "t", timer(Schedule::repeated(0, 1_000))),
            (PARENT, crate::timers::MESSAGES, single.clone()),
            (TraceParent { hops: HOPS_MAX, ..PARENT }, "t", single),
        ] {
            assert_eq!(trace(parent, name, &timer), Ok(timer));
        }
    }

    #[test]
    fn full_batch_stays_untraced() {
        for (count, bytes, is_traced) in [
            (2, 1 << 20, true),
            (2, LARGE_ROWS_BYTES_MAX / 2, false),
            (10, 1_000, true),
            (1_000, 1_000, false),
        ] {
            let key = KeySpace::outbox("w").key(&[0; 4]);
            let mut writes = vec![Write { key, value: Some(vec![0; bytes].into()) }; count];
            PARENT.attach(&mut writes);
            assert_eq!(
                writes[0].value.as_ref().unwrap().len() > bytes,
                is_traced,
                "{count} of {bytes} bytes"
            );
        }
    }

    proptest! {
        #[test]
        fn suffix_is_unambiguous(
            body in prop::collection::vec(prop_oneof![Just(MARKER), any::<u8>()], 0..64),
            text: String,
            known: u64,
        ) {
            let (from, to, body) = (text.clone(), text.clone(), Bytes::from(body));
            let message = SentMessage { from, to, method: text.clone(), body: body.clone(), known };
            let row = encode(&message).unwrap();
            prop_assert_eq!(TraceParent::split_row(&row), (&row[..], None));
            let write = Write { key: KeySpace::outbox("w").key(&[0; 4]), value: Some(row.clone().into()) };
            let traced = attached(PARENT, write);
            prop_assert_eq!(TraceParent::split_row(&traced), (&row[..], Some(PARENT)));
            prop_assert_eq!(decode(&traced), Ok(message));

            let timer = Timer::new(Schedule::repeated(known / 2, 1_000), text.clone(), body);
            let failed = timer.clone().after_run(RunOutcome::Failed, Some(text), known / 2).unwrap();
            for timer in [timer, failed] {
                prop_assert_eq!(Timer::decode(&timer.encode().unwrap()), Ok(timer));
            }
        }
    }
}
