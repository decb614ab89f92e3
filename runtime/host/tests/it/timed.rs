//! `timed`: timers are part of the call's transaction.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use shardloom_host::Clock;
use shardloom_host::{Failure, Limits};
use shardloom_objects::key_layout::TIMERS;
use shardloom_objects::timers::{DEAD_LETTER, DUE, Timer, TimerName};

use crate::fixture::{Fixture, relaxed_limits};
use crate::state::TestState;

/// Returns a clock that reads its milliseconds from `time`.
fn manual_clock(time: &Arc<AtomicU64>) -> Clock {
    let time = Arc::clone(time);
    Clock::new(move || Duration::from_millis(time.load(Ordering::Relaxed)))
}

#[tokio::test]
async fn timers_are_scoped_to_key() {
    let time = Arc::new(AtomicU64::new(1_000));
    let (fixture, state) = (Fixture { clock: manual_clock(&time), ..Fixture::new() }, TestState::default());
    let mut instance = fixture.instance("timed").await;
    for (key, timer_spec) in [("a", "tea +500 add 1"), ("a", "cup @77 add 2"), ("b", "tea *250 add 3")] {
        assert_eq!(state.call_ok(&mut instance, key, "set", timer_spec).await, "ok");
    }
    assert_eq!(state.call_ok(&mut instance, "a", "timers", "").await, "cup 77 add 2\ntea 1500 add 1");
    assert_eq!(state.call_ok(&mut instance, "b", "timers", "").await, "tea 1250 add 3");
    time.store(2_000, Ordering::Relaxed);
    assert_eq!(state.call_ok(&mut instance, "a", "set", "tea +500 get").await, "ok");
    assert_eq!(state.call_ok(&mut instance, "a", "cancel", "cup").await, "true");
    assert_eq!(state.call_ok(&mut instance, "a", "cancel", "cup").await, "false");
    assert_eq!(state.call_ok(&mut instance, "a", "timers", "").await, "tea 2500 get ");
    let tea = TimerName { key: "a", name: "tea" }.row();
    let (_, row) = state.rows().into_iter().find(|(key, _)| *key == tea).unwrap();
    assert_eq!(Timer::decode(&row).unwrap().schedule.due, Some(2_500));
    assert_eq!([TIMERS, DUE, DEAD_LETTER], [6, 7, 8], "the stored format must not change");
}

#[tokio::test]
async fn invalid_timers_are_rejected() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let limits = Limits { value_bytes: 10, ..relaxed_limits() };
    let mut instance = fixture.instance_with_limits("timed", limits).await;
    let long_text = "k".repeat(513);
    for (key, timer_spec, message) in [
        ("a", " +5 add 1", "1 to 255 bytes"),
        ("a", "tea *99 add 1", "at least 100 ms"),
        ("a", "tea +5 add 12345678901", "value_bytes"),
        (&*long_text, "tea +5 add 1", "at most 512"),
        ("a\0b", "tea +5 add 1", "zero byte"),
    ] {
        let failure = state.call_err(&mut instance, key, "set", timer_spec).await;
        assert!(
            matches!(&failure, Failure::Invalid(actual) if actual.contains(message)),
            "{timer_spec}: {failure:?}"
        );
    }
    assert_eq!(state.call_ok(&mut instance, "a", "timers", "").await, "");
}
