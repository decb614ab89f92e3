//! Tests of a feed's rows, against a model of what its subscribers must be able to read.

use std::sync::Arc;

use proptest::prelude::*;
use shardloom_protocol::live::{EventId, FeedBacklog, PublishedEntries};
use shardloom_sharding::protocol::rules::AllRules;

use super::retention::{RETAINED_BYTES_MAX, cleanup_timer};
use super::*;
use crate::limits::WriteLimits;
use crate::memory::MemoryState;
use crate::messages::encode;
use crate::timers::with_timer_index;

const KEY: &str = "b7";

/// A feed's rows, with a clock that runs its timer.
struct TestFeed {
    rows: MemoryState,
    context: FeedContext<'static>,
    subscribers: SubscriberPresence,
}

impl TestFeed {
    fn new() -> TestFeed {
        let context = FeedContext { key: KEY, now: 1, nonce: 0 };
        TestFeed { rows: MemoryState::default(), context, subscribers: SubscriberPresence::Some }
    }

    fn write(&mut self, writes: Vec<Write>) {
        assert!(writes.iter().all(|write| write.value.as_ref().is_none_or(|value| value.len() < 60 << 10)));
        self.rows.apply(with_timer_index(&self.rows, writes).unwrap());
        self.context.nonce += 1;
    }

    fn subscribe(&mut self) -> EventId {
        head(&self.rows, KEY).unwrap().unwrap_or_else(|| {
            let (first, writes) = create(AllRules, &self.rows, self.context).unwrap();
            self.write(writes);
            first
        })
    }

    fn change(&mut self, change: FeedChange) -> Result<(), FeedError> {
        let FeedUpdate { parts, writes, .. } = update(AllRules, &self.rows, self.context, change)?;
        self.write(parts);
        self.write(writes);
        Ok(())
    }

    fn publish(&mut self, entries: &[FeedEntry]) -> Result<(), FeedError> {
        self.change(FeedChange::Publish(encoded(entries)))
    }

    fn wait(&mut self, ms: u64) {
        let end = self.context.now + ms;
        while let Some(due) =
            cleanup_timer(KEY).read(&self.rows).unwrap().and_then(|timer| timer.schedule.due)
            && due <= end
        {
            self.context.now = self.context.now.max(due);
            self.change(FeedChange::CleanUp(self.subscribers)).unwrap();
        }
        self.context.now = end;
    }

    /// Returns all entries after a cursor, and whether they end in a gap.
    fn read(&self, mut cursor: EventId) -> (Vec<FeedEntry>, bool) {
        let mut entries = Vec::new();
        loop {
            let (calls, is_all) = match read_backlog(AllRules, &self.rows, KEY, cursor).unwrap() {
                FeedBacklog::Gap => return (entries, true),
                FeedBacklog::All(calls) => (calls, true),
                FeedBacklog::Some(calls) => (calls, false),
            };
            for call in calls {
                assert_eq!(call.after, cursor);
                cursor = call.last;
                entries.extend(call.entries);
            }
            if is_all {
                return (entries, false);
            }
        }
    }

    fn event_rows(&self) -> usize {
        self.rows.0.keys().filter(|row| row.starts_with(&EVENTS)).count()
    }
}

fn event(topic: &str, data: impl Into<String>) -> FeedEntry {
    FeedEntry::Event(FeedEvent::text(topic, data))
}

fn encoded(entries: &[FeedEntry]) -> bytes::Bytes {
    stage_entries(entries).value.unwrap()
}

#[test]
fn events_are_dropped_without_subscribers() {
    let mut feed = TestFeed::new();
    feed.publish(&[event("a", "1")]).unwrap();
    assert_eq!(feed.rows.0.len(), 0);
}

#[test]
fn resumes_mid_call() {
    let mut feed = TestFeed::new();
    feed.subscribe();
    feed.publish(&[event("a", "1"), event("a", "2")]).unwrap();
    let last = feed.subscribe();
    let middle = EventId { number: 0, ..last };
    assert_eq!(feed.read(middle), (vec![event("a", "2")], false));
    let wrong_cursors =
        [EventId { word: 88, ..middle }, EventId { number: 2, ..middle }, EventId { call: u64::MAX, ..last }];
    for wrong in wrong_cursors {
        assert_eq!(feed.read(wrong), (Vec::new(), true), "{wrong}");
    }
}

#[test]
fn ring_of_level_9_is_read_and_removed() {
    let mut feed = TestFeed::new();
    let first = feed.subscribe();
    let last = EventId { call: 1, number: 0, word: 7 };
    let published = PublishedEntries { after: first, last, entries: vec![event("a", "old")] };
    feed.write(vec![
        Write { key: b"\x0f\x08b7\0\x01"[..].into(), value: Some(encode(&published).unwrap().into()) },
        Write { key: b"\x0f\x07b7"[..].into(), value: Some(encode(&last).unwrap().into()) },
    ]);
    let large = event("a", "x".repeat(100_000));
    feed.publish(std::slice::from_ref(&large)).unwrap();
    assert_eq!(feed.read(first), (vec![event("a", "old"), large], false));
    feed.change(FeedChange::Remove).unwrap();
    assert_eq!(feed.rows.0.len(), 0);
}

#[test]
fn last_event_is_readable_while_older_rows_are_purged() {
    let mut feed = TestFeed::new();
    let old = feed.subscribe();
    (0..3).for_each(|_| feed.publish(&[event("a", "x".repeat(2 << 20))]).unwrap());
    feed.change(FeedChange::Remove).unwrap();
    let (new, last) = (feed.subscribe(), vec![event("last", "")]);
    feed.change(FeedChange::PublishAndRemove(encoded(&last))).unwrap();
    assert_eq!([feed.read(old), feed.read(new)], [(Vec::new(), true), (last, true)]);
}

#[test]
fn full_feed_rejects_events_until_they_expire() {
    let (mut feed, entries) = (TestFeed::new(), [event("a", "x".repeat(8 << 20))]);
    feed.subscribe();
    let accepted = (0..).take_while(|_| feed.publish(&entries).is_ok()).count();
    assert_eq!(
        (accepted as u64 + 1, feed.publish(&entries)),
        (RETAINED_BYTES_MAX >> 23, Err(FeedError::Full))
    );
    // The timer does not run, as in a paused workload.
    feed.context.now += RETENTION_MS;
    assert_eq!(feed.publish(&entries), Ok(()));
}

#[test]
fn limit_applies_to_data_and_bypasses_quota() {
    let limits = WriteLimits { state_bytes: 0, event_bytes: 1_000, ..WriteLimits::default() };
    let mut call = Transaction::new(Arc::new(MemoryState::default()), limits);
    for topic in ["", "state", "error", "*", " a", "a,b", "a\nid: 1", &"a".repeat(129)] {
        assert!(matches!(call.publish(KEY, event(topic, "")), Err(Rejection::Invalid(_))), "{topic:?}");
    }
    assert_eq!(call.publish(KEY, event(&"a".repeat(128), "x".repeat(1_000))), Ok(()));
    assert!(matches!(call.publish(KEY, event("a", "x".repeat(200))), Err(Rejection::TooLarge(_))));
}

#[derive(Clone, Debug)]
enum Step {
    Publish {
        calls: usize,
        bytes: usize,
    },
    /// A call writes its parts, and then fails.
    Fail,
    Wait(u64),
    Subscribe,
    Remove,
    PublishAndRemove,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (1..4_usize).prop_map(|calls| Step::Publish { calls, bytes: 1 }),
        2 => (60..120_usize).prop_map(|calls| Step::Publish { calls, bytes: 1 }),
        2 => (49_000..1_500_000_usize).prop_map(|bytes| Step::Publish { calls: 1, bytes }),
        1 => Just(Step::Fail),
        4 => (0..RETENTION_MS * 3 / 2).prop_map(Step::Wait),
        4 => Just(Step::Subscribe),
        1 => Just(Step::Remove),
        1 => Just(Step::PublishAndRemove),
    ]
}

/// The entries that follow a cursor.
struct Expectation {
    cursor: EventId,
    entries: Vec<FeedEntry>,
    /// The time of the first entry.
    oldest_at: Option<u64>,
    is_removed: bool,
    /// Whether the removal must have made the entries unreadable.
    is_purged: bool,
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// A subscriber misses nothing within the retention time and never reads a wrong entry, and no row
    /// outlives the feed.
    #[test]
    fn retains_by_time_and_leaves_no_rows(steps in prop::collection::vec(step(), 1..30)) {
        let (mut feed, mut expectations) = (TestFeed::new(), Vec::<Expectation>::new());
        for (number, step) in steps.into_iter().enumerate() {
            let (now, mut published) = (feed.context.now, Vec::new());
            match step {
                Step::Publish { calls, bytes } => for call in 0..calls {
                    published.push(event(&format!("{number}.{call}"), "x".repeat(bytes)));
                    feed.publish(&published[call..]).unwrap();
                },
                Step::Fail => {
                    let change = FeedChange::Publish(encoded(&[event("lost", "y".repeat(200_000))]));
                    feed.write(update(AllRules, &feed.rows, feed.context, change).unwrap().parts);
                }
                Step::Wait(ms) => feed.wait(ms),
                Step::Subscribe => {
                    let (cursor, entries) = (feed.subscribe(), Vec::new());
                    expectations.push(Expectation { cursor, entries, oldest_at: None, is_removed: false, is_purged: false });
                }
                Step::Remove => {
                    feed.change(FeedChange::Remove).unwrap();
                    while has_rows_to_purge(&feed.rows, KEY).unwrap() {
                        feed.change(FeedChange::Trim).unwrap();
                    }
                    prop_assert_eq!(feed.rows.0.len(), 0);
                    expectations.iter_mut().for_each(|expected| expected.is_purged = true);
                }
                Step::PublishAndRemove => {
                    if head(&feed.rows, KEY).unwrap().is_none() {
                        expectations.iter_mut().for_each(|expected| expected.is_purged = true);
                    }
                    published.push(event("last", ""));
                    feed.change(FeedChange::PublishAndRemove(encoded(&published))).unwrap();
                }
            }
            for expected in &mut expectations {
                if !expected.is_removed && !published.is_empty() {
                    expected.entries.extend_from_slice(&published);
                    expected.oldest_at.get_or_insert(now);
                }
                expected.is_removed |= matches!(step, Step::Remove | Step::PublishAndRemove);
                let (entries, is_gap) = feed.read(expected.cursor);
                if expected.is_purged {
                    prop_assert!(entries.is_empty() && is_gap);
                } else if expected.oldest_at.is_none_or(|at| feed.context.now < at + RETENTION_MS) || !is_gap {
                    prop_assert!(entries == expected.entries && is_gap == expected.is_removed);
                } else {
                    prop_assert!(expected.entries.starts_with(&entries));
                }
            }
        }
        feed.wait(2 * RETENTION_MS);
        // The newest calls remain, with at most 3 MiB in parts and the parts of failed calls.
        prop_assert!(feed.event_rows() <= 64 + 64 + 5 * 30);
        prop_assert!(feed.rows.0.keys().all(|row| is_feed_row(row)));
        feed.subscribers = SubscriberPresence::None;
        feed.wait(21 * 60_000);
        prop_assert_eq!(feed.rows.0.len(), 0);
    }
}

#[test]
fn timer_trims_a_burst_to_the_newest_calls() {
    let mut feed = TestFeed::new();
    feed.subscribe();
    (0..10_000).for_each(|_| feed.publish(&[event("a", "")]).unwrap());
    feed.wait(RETENTION_MS - 1);
    assert_eq!(feed.event_rows(), 10_000);
    feed.wait(1);
    assert_eq!(feed.event_rows() as u64, CALLS_RETAINED);
}
