//! Erases an object: its values, timers, incoming messages, sockets, the stored replies to its calls, and the
//! staged rows of a restore that has not committed.
//!
//! ```text
//! 0x0f, 0x06, the object's key    the numbers of the next message and of the next reply (8 bytes each,
//! big-endian)
//! ```
//!
//! This row is the erasure marker. One batch writes it, so the log decides the erasure. The rows are then
//! removed in bounded steps, all of which run before the object's next call. An internal timer runs them if
//! no call comes. Messages and replies at or above the recorded numbers came after the erasure and are
//! retained, as are the messages that the object sent.
//!
//! The caller must hold the lock on shared rows when it applies the writes returned here.

use std::ops::Range;

use bytes::Bytes;

use crate::expiry::ExpiryWatermark;
use crate::inbox::{self, InboxUpdate};
use crate::messages::{self, DEAD_LETTER, PENDING};
use crate::rows::ERASED;
pub(crate) use crate::rows::erasure_marker_row as marker_row;
use crate::staged_restore::staging_area::StagingArea;
use crate::state::{StateError, StateView, Write};
use crate::timers::{self, ERASING, EXPIRY_TIMER_NAME, Timer, TimerName};
use crate::{object, removal, replies, sockets, staged_restore};

/// The value of an erasure marker. The erasure covers the messages and replies with lower numbers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ErasureMarker {
    pub(crate) next_message: u64,
    pub(crate) next_reply: u64,
}

impl ErasureMarker {
    pub(crate) fn decode(value: &[u8]) -> Result<ErasureMarker, StateError> {
        let ([message, reply], []) = value.as_chunks() else {
            return Err(StateError::new("an erasure marker is corrupt"));
        };
        Ok(ErasureMarker {
            next_message: u64::from_be_bytes(*message),
            next_reply: u64::from_be_bytes(*reply),
        })
    }

    pub(crate) fn encode(self) -> Bytes {
        [self.next_message, self.next_reply].map(u64::to_be_bytes).concat().into()
    }
}

/// Returns the write with which a call requests its object's erasure.
pub fn marker_write(key: &str) -> Write {
    Write { key: marker_row(key), value: Some(Bytes::new()) }
}

/// Returns the object whose erasure these writes request, if any.
pub fn requested_key(writes: &[Write]) -> Option<&str> {
    let mut set = writes.iter().filter(|write| write.value.is_some());
    set.find_map(|write| str::from_utf8(write.key.strip_prefix(&ERASED)?).ok())
}

/// Returns the writes to append to a call that requests erasure: the marker with its numbers, and the timer.
pub fn start_writes(view: &dyn StateView, key: &str, now: u64) -> Result<[Write; 2], StateError> {
    let marker =
        ErasureMarker { next_message: inbox::next_number(view)?, next_reply: replies::next_number(view)? };
    let timer = TimerName { key, name: ERASING }.write(Some(&Timer::internal(now)))?;
    Ok([Write { key: marker_row(key), value: Some(marker.encode()) }, timer])
}

/// Whether any object in the state has an erasure marker.
pub fn is_any_marked(view: &dyn StateView) -> Result<bool, StateError> {
    Ok(!view.scan(&ERASED, Some(&[ERASED[0], ERASED[1] + 1]), 1, 0)?.is_empty())
}

/// Whether an object has values, timers, messages or a staged restore.
pub fn has_data(view: &dyn StateView, key: &str) -> Result<bool, StateError> {
    has_rows(view, erased_ranges(key, u64::MAX))
}

/// Like [`has_data`], but ignores a staged restore.
pub fn has_live_data(view: &dyn StateView, key: &str) -> Result<bool, StateError> {
    let staged_rows = StagingArea::new(key).range();
    has_rows(view, erased_ranges(key, u64::MAX).into_iter().filter(|rows| *rows != staged_rows))
}

fn has_rows(
    view: &dyn StateView,
    ranges: impl IntoIterator<Item = Range<Bytes>>,
) -> Result<bool, StateError> {
    for rows in ranges {
        if !view.scan_keys(&rows.start, Some(&rows.end), 1, 0)?.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Produces the steps of one erasure.
#[derive(Debug)]
pub struct Erasure<'a> {
    key: &'a str,
    /// All rows before this one are removed.
    resume_key: Bytes,
}

impl<'a> Erasure<'a> {
    /// Starts or resumes an object's erasure, which may have started on another node.
    pub fn new(key: &'a str) -> Erasure<'a> {
        Erasure { key, resume_key: Bytes::new() }
    }

    /// Whether any steps remain.
    pub fn is_in_progress(&self, view: &dyn StateView) -> Result<bool, StateError> {
        Ok(view.get(&marker_row(self.key))?.is_some())
    }

    /// Returns the next step, to be written like a guest's changes, or `None` if the object has no marker.
    pub fn step(&mut self, view: &dyn StateView, now: u64) -> Result<Option<InboxUpdate>, StateError> {
        let key = self.key;
        let Some(row) = view.get(&marker_row(key))? else { return Ok(None) };
        let ErasureMarker { next_message, next_reply } = ErasureMarker::decode(&row)?;
        if let Some(step) = removal::next_step(view, &erased_ranges(key, next_message), &mut self.resume_key)?
        {
            return Ok(Some(step));
        }
        let mut writes = replies::strip_replies(view, key, next_reply)?;
        writes.extend(staged_restore::marker_removal(key)?);
        writes.extend([
            inbox::reset_timer(view, key, now)?,
            TimerName { key, name: EXPIRY_TIMER_NAME }.write(None)?,
            TimerName { key, name: ERASING }.write(None)?,
            ExpiryWatermark::write(key, None),
            Write { key: marker_row(key), value: None },
        ]);
        Ok(Some(InboxUpdate { writes, pending_delta: 0 }))
    }
}

/// Returns the ranges to remove, in key order, including only messages numbered below `message`. A row's
/// auxiliary rows are removed with it.
fn erased_ranges(key: &str, message: u64) -> [Range<Bytes>; 6] {
    let messages = |kind| messages::inbox_prefix(kind, key)..messages::row(kind, key, message);
    [
        timers::guest_range(key),
        messages(PENDING),
        messages(DEAD_LETTER),
        sockets::row_range(key),
        StagingArea::new(key).range(),
        object::range(key),
    ]
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use shardloom_protocol::call::{GuestReply, GuestRequest};

    use super::*;
    use crate::expiry::ttl_row;
    use crate::expiry_index::with_expiry;
    use crate::memory::MemoryState;
    use crate::messages::InboxMessage;
    use crate::replies::{IdempotencyStatus, IdempotentCall};
    use crate::timers::with_timer_index;

    fn write(rows: &mut MemoryState, writes: Vec<Write>) {
        let batch = with_timer_index(rows, with_expiry(rows, writes).unwrap()).unwrap();
        rows.apply(batch);
    }

    #[test]
    fn full_disks_recognize_the_marker() {
        assert_eq!(ERASED, shardloom_protocol::batch::ERASURE_MARKERS);
    }

    fn arrive(rows: &mut MemoryState, key: &str, body: &'static str) {
        let (method, headers, body) = (String::new(), Vec::new(), body.into());
        let message = InboxMessage { from: None, method, headers, body, ticket: None, trouble: None };
        write(rows, inbox::enqueue(rows, vec![(key.into(), message)], 5).unwrap().writes);
    }

    fn call(key: &str) -> IdempotentCall {
        let headers = vec![(replies::HEADER.into(), "once".into())];
        let (key, method, body) = (key.into(), String::new(), Bytes::new());
        IdempotentCall::from_request(&GuestRequest { key, method, headers, body, http: None }).unwrap()
    }

    /// Gives a key rows of every kind, and more values than one step removes.
    fn fill(rows: &mut MemoryState, key: &str, word: &'static str) {
        let row = |number| Bytes::from([&object::prefix(key), format!("\0{number}").as_bytes()].concat());
        let mut writes: Vec<Write> =
            (0..1_200).map(|number| Write { key: row(number), value: Some(word.into()) }).collect();
        writes.push(Write { key: ttl_row(&row(7)), value: Some(99_u64.to_be_bytes().to_vec().into()) });
        writes.push(TimerName { key, name: "remind" }.write(Some(&Timer::internal(50))).unwrap());
        let reply = GuestReply { status: 200, headers: Vec::new(), body: word.into() };
        writes.extend(call(key).record_reply(rows, 1 << 30, 1, &reply, Duration::ZERO).unwrap());
        write(rows, writes);
        arrive(rows, key, word);
    }

    /// Runs up to `limit` steps as a new owner would. Returns the number of pending messages removed.
    fn run_steps(rows: &mut MemoryState, key: &str, limit: usize) -> isize {
        let (mut erasure, mut pending_delta) = (Erasure::new(key), 0);
        for _ in 0..limit {
            let Some(step) = erasure.step(rows, 9).unwrap() else { break };
            pending_delta += step.pending_delta;
            write(rows, step.writes);
        }
        -pending_delta
    }

    fn count(rows: &MemoryState, word: &str) -> usize {
        let contains_word = |bytes: &Bytes| bytes.windows(word.len()).any(|part| part == word.as_bytes());
        rows.0.iter().filter(|(key, value)| contains_word(key) || contains_word(value)).count()
    }

    #[test]
    fn interrupted_erasure_removes_only_its_object() {
        for stop in 0..7 {
            let mut rows = MemoryState::default();
            fill(&mut rows, "adam", "kept");
            let of_neighbour = count(&rows, "adam");
            fill(&mut rows, "ada", "private");
            let begin = start_writes(&rows, "ada", 9).unwrap().to_vec();
            write(&mut rows, begin);
            assert_eq!(run_steps(&mut rows, "ada", stop) + run_steps(&mut rows, "ada", usize::MAX), 1);
            assert_eq!((count(&rows, "private"), is_any_marked(&rows)), (0, Ok(false)));
            assert_eq!([count(&rows, "ada"), count(&rows, "adam")], [of_neighbour; 2]);
            assert_eq!(["ada", "adam"].map(|key| has_data(&rows, key)), [Ok(false), Ok(true)]);
            // A retry must not bring back what the call had written.
            assert_eq!(call("ada").look_up(&rows), Ok(IdempotencyStatus::Replied(1, None)));
            assert!(matches!(call("adam").look_up(&rows), Ok(IdempotencyStatus::Replied(1, Some(_)))));
        }
    }

    #[test]
    fn partly_erased_object_is_not_extracted() {
        let extract_rows = |rows: &MemoryState| crate::extract_reader::extract_all(rows, "ada").len();
        let mut rows = MemoryState::default();
        fill(&mut rows, "ada", "secret");
        assert!(extract_rows(&rows) > 0);
        let begun = start_writes(&rows, "ada", 0).unwrap();
        write(&mut rows, begun.into());
        assert_eq!(extract_rows(&rows), 0);
    }

    #[test]
    fn message_after_marker_survives() {
        let mut rows = MemoryState::default();
        arrive(&mut rows, "ada", "early");
        let begin = start_writes(&rows, "ada", 9).unwrap().to_vec();
        write(&mut rows, begin);
        arrive(&mut rows, "ada", "late");
        run_steps(&mut rows, "ada", usize::MAX);
        assert_eq!(["early", "late"].map(|word| count(&rows, word)), [0, 1]);
        assert!(TimerName { key: "ada", name: timers::MESSAGES }.read(&rows).unwrap().is_some());
    }
}
