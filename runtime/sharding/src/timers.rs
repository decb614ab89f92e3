//! Decides when a workload's timer fires, and how it is rescheduled after a run. The clock is defined in
//! [`cluster_time`](crate::cluster_time).
//!
//! A timer is a row in the state. It fires through its object's call queue, and its row is updated in the
//! batch of the resulting call. It therefore runs exactly once, whichever node owns the shard by then (rules
//! 30 and 31).
//!
//! Messages use the same backoff and retry limit, because an object's messages are processed by an internal
//! timer.

use serde::{Deserialize, Serialize};

use crate::protocol::rules::{Rule, Rules};

/// The minimum interval of a repeating timer, in milliseconds, because each run is a log entry.
pub const EVERY_MS_MIN: u64 = 100;
/// The number of attempts before a run is dead-lettered. With backoff this takes nine minutes, which is
/// longer than a call's dependencies usually take to recover.
pub const TRIES_MAX: u32 = 10;
/// The initial backoff, in milliseconds. It doubles after each failure.
const BACKOFF_INITIAL_MS: u64 = 1_000;

/// A timer's due time and failure counts. Times are Unix milliseconds in cluster time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    /// The due time, or `None` if the timer is a dead letter that waits for a manual retry.
    pub due: Option<u64>,
    /// The interval in milliseconds, for a repeating timer.
    pub every: Option<u64>,
    /// The number of failed attempts of the current run.
    pub tries: u32,
    /// The number of runs dead-lettered since the last successful one.
    pub given_up: u32,
}

/// The outcome of a timer's run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunOutcome {
    /// The guest replied successfully.
    Done,
    /// The guest rejected the call, and a retry would have the same result.
    Rejected,
    /// The call failed, but a retry may succeed.
    Failed,
}

impl Schedule {
    /// Creates the schedule of a timer that fires once.
    pub fn once(due: u64) -> Schedule {
        Schedule { due: Some(due), every: None, tries: 0, given_up: 0 }
    }

    /// Creates the schedule of a repeating timer, starting from `now`.
    pub fn repeated(now: u64, interval_ms: u64) -> Schedule {
        let interval_ms = interval_ms.max(EVERY_MS_MIN);
        Schedule { every: Some(interval_ms), ..Schedule::once(now.saturating_add(interval_ms)) }
    }

    /// Makes the timer due now, for a manual run.
    #[must_use]
    pub fn due_now(self, now: u64) -> Schedule {
        Schedule { due: Some(now), tries: 0, ..self }
    }

    /// Whether the timer fires now, according to its row when its call runs. It may have fired or been
    /// rescheduled since it was queued.
    pub fn fires(&self, rules: impl Rules, now: u64) -> bool {
        let is_due = |due| due <= now || self.is_too_far_ahead(due, now);
        self.due.is_some_and(|due| is_due(due) || !rules.is_enabled(Rule::TimerFiresByItsRow))
    }

    /// Whether `due` is further away than the interval or backoff can explain, which means that the clock was
    /// ahead and has since been corrected. Up to twice that delay is tolerated, because every small
    /// correction would otherwise cause an extra run.
    fn is_too_far_ahead(&self, due: u64, now: u64) -> bool {
        let delay = match self.tries {
            0 => self.every,
            tries => Some(self.backoff_ms(tries)),
        };
        delay.is_some_and(|delay| due.saturating_sub(now) > delay.saturating_mul(2))
    }

    /// Returns the delay after `tries` consecutive failures. A repeating timer never backs off for longer
    /// than its period, or [`BACKOFF_INITIAL_MS`] if the period is shorter.
    fn backoff_ms(&self, tries: u32) -> u64 {
        let delay_ms = BACKOFF_INITIAL_MS << (tries - 1).min(TRIES_MAX);
        self.every.map_or(delay_ms, |interval_ms| delay_ms.min(interval_ms.max(BACKOFF_INITIAL_MS)))
    }

    /// Returns the schedule after a run, or `None` if the timer is finished.
    pub fn after(self, outcome: RunOutcome, now: u64) -> Option<Schedule> {
        let tries = self.tries + 1;
        match outcome {
            RunOutcome::Done => self.next(now).map(|next| Schedule { given_up: 0, ..next }),
            RunOutcome::Failed if tries < TRIES_MAX => {
                let delay = self.backoff_ms(tries);
                Some(Schedule { due: Some(now.saturating_add(delay)), tries, ..self })
            }
            RunOutcome::Rejected | RunOutcome::Failed => {
                let given_up = self.given_up.saturating_add(1);
                let next = self.next(now).unwrap_or(Schedule { due: None, tries: 0, ..self });
                Some(Schedule { given_up, ..next })
            }
        }
    }

    /// Advances a repeating timer to its next future due time. Missed runs are coalesced into one.
    fn next(self, now: u64) -> Option<Schedule> {
        let interval_ms = self.every?.max(1);
        let due = self.due.unwrap_or(now);
        let next = if self.is_too_far_ahead(due, now) {
            now + (due - now - 1) % interval_ms + 1
        } else {
            let intervals = (now.saturating_sub(due) / interval_ms).saturating_add(1);
            due.saturating_add(intervals.saturating_mul(interval_ms))
        };
        Some(Schedule { due: Some(next), tries: 0, ..self })
    }
}

/// Orders the writes of a timer's call. The timer's own update comes first, because the guest may have set
/// the timer again.
pub fn order_writes<W>(rules: impl Rules, timer: W, writes: impl IntoIterator<Item = W>) -> Vec<W> {
    let mut changes: Vec<W> = writes.into_iter().collect();
    let index = if rules.is_enabled(Rule::TimerChangesFirst) { 0 } else { changes.len() };
    changes.insert(index, timer);
    changes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::rules::AllRules;

    #[test]
    fn one_shot_timer_fires_when_due() {
        let timer = Schedule::once(1_000);
        assert_eq!([999, 1_000, 5_000].map(|now| timer.fires(AllRules, now)), [false, true, true]);
        assert_eq!(timer.after(RunOutcome::Done, 1_001), None);
    }

    #[test]
    fn repeating_timer_coalesces_missed_runs() {
        let timer = Schedule::repeated(0, 1_000);
        let next = |now| timer.after(RunOutcome::Done, now).and_then(|next| next.due);
        assert_eq!([1_000, 1_999, 2_000, 7_300].map(next), [2_000, 2_000, 3_000, 8_000].map(Some));
        assert_eq!(Schedule::repeated(0, 0).due, Some(EVERY_MS_MIN));
    }

    #[test]
    fn clock_correction_makes_timer_due() {
        const HOUR: u64 = 3_600_000;
        let repeating_schedule = Schedule::repeated(HOUR, 1_000);
        assert!(repeating_schedule.fires(AllRules, 250));
        assert_eq!(repeating_schedule.after(RunOutcome::Done, 250).and_then(|next| next.due), Some(1_000));
        let failed_schedule = Schedule::once(HOUR).after(RunOutcome::Failed, HOUR).unwrap();
        assert!(failed_schedule.fires(AllRules, 0));
        // A one-hour correction does not repeat a nightly run, and a one-shot timer in the far future is left
        // alone.
        let nightly = Schedule::repeated(HOUR, 24 * HOUR);
        assert!(!nightly.fires(AllRules, 0) && !Schedule::once(u64::MAX).fires(AllRules, 0));
    }

    #[test]
    fn failures_back_off_then_dead_letter() {
        let (mut timer, mut now) = (Schedule::once(0), 0);
        for tries in 1..TRIES_MAX {
            timer = timer.after(RunOutcome::Failed, now).unwrap();
            let due = timer.due.unwrap();
            assert_eq!((timer.tries, due - now), (tries, 1_000 << (tries - 1)));
            now = due;
        }
        assert_eq!(now, 511_000);
        let dead_letter = timer.after(RunOutcome::Failed, now).unwrap();
        assert_eq!(
            (dead_letter.due, dead_letter.given_up, dead_letter.fires(AllRules, u64::MAX)),
            (None, 1, false)
        );
        let retried_schedule = dead_letter.due_now(now);
        assert!(
            retried_schedule.fires(AllRules, now) && retried_schedule.after(RunOutcome::Done, now).is_none()
        );
    }

    #[test]
    fn rejected_run_is_dead_lettered_immediately() {
        let dead_letter = Schedule::once(0).after(RunOutcome::Rejected, 0).unwrap();
        assert_eq!((dead_letter.due, dead_letter.given_up), (None, 1));
        let repeating_schedule = Schedule::repeated(0, 1_000).after(RunOutcome::Rejected, 1_000).unwrap();
        assert_eq!((repeating_schedule.due, repeating_schedule.given_up), (Some(2_000), 1));
        assert_eq!(repeating_schedule.after(RunOutcome::Done, 2_000).unwrap().given_up, 0);
    }

    #[test]
    fn due_time_saturates() {
        let timer = Schedule::repeated(u64::MAX - 1, u64::MAX);
        assert_eq!(timer.after(RunOutcome::Failed, u64::MAX).and_then(|next| next.due), Some(u64::MAX));
        assert_eq!(timer.after(RunOutcome::Done, u64::MAX).and_then(|next| next.due), Some(u64::MAX));
    }

    #[test]
    fn backoff_is_capped_at_period() {
        for (interval_ms, longest) in [(100, 1_000), (1_000, 1_000), (5_000, 5_000), (86_400_000, 256_000)] {
            let mut timer = Schedule::repeated(0, interval_ms);
            let mut backoffs = Vec::new();
            for _ in 1..TRIES_MAX {
                let now = timer.due.unwrap();
                timer = timer.after(RunOutcome::Failed, now).unwrap();
                assert!(!timer.fires(AllRules, now));
                backoffs.push(timer.due.unwrap() - now);
            }
            assert_eq!(
                (backoffs[0], backoffs.iter().max()),
                (BACKOFF_INITIAL_MS, Some(&longest)),
                "every {interval_ms} ms"
            );
        }
    }
}
