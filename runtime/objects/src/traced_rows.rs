//! Decides which of a call's rows carry its [trace](crate::trace).

use shardloom_protocol::batch::{LARGE_ROWS_BYTES_MAX, ROW_BYTES_MAX};

use crate::key_layout::TIMERS;
use crate::limits::ENTRY_BYTES_MAX;
use crate::messages::StagedMessage;
use crate::state::Write;
use crate::timers::{Timer, TimerName, is_internal};
use crate::trace::{HOPS_MAX, TraceParent};

impl TraceParent {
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
    use crate::trace::MARKER;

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
