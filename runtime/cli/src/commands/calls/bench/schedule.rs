//! The start times of calls in an open loop: a fixed rate, regardless of when earlier calls finish.

use std::time::{Duration, Instant};

/// A sequence of call start times.
#[derive(Debug)]
pub(super) struct Schedule {
    start: Instant,
    per_second: f64,
    next: u64,
}

impl Schedule {
    /// Creates a schedule of `per_second` calls per second from `start`.
    pub(super) fn new(start: Instant, per_second: f64) -> Schedule {
        Schedule { start, per_second, next: 0 }
    }

    /// Returns when the next call is due. Computed from the first call, because summing intervals would
    /// drift.
    pub(super) fn due(&self) -> Instant {
        self.start + Duration::from_secs_f64(self.next as f64 / self.per_second)
    }

    /// Marks the next call as started.
    pub(super) fn advance(&mut self) {
        self.next += 1;
    }

    /// Returns the number of calls that were due before `end` but have not started.
    pub(super) fn missed(&self, end: Instant) -> u64 {
        let seconds = end.saturating_duration_since(self.start).as_secs_f64();
        ((seconds * self.per_second).ceil() as u64).saturating_sub(self.next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn due_times_do_not_drift() {
        let start = Instant::now();
        let mut schedule = Schedule::new(start, 3.0);
        assert_eq!(schedule.due(), start);
        (0..3_000_000).for_each(|_| schedule.advance());
        assert_eq!(schedule.due(), start + Duration::from_secs(1_000_000));
    }

    #[test]
    fn late_call_does_not_delay_next() {
        let start = Instant::now();
        let mut schedule = Schedule::new(start, 1_000.0);
        schedule.advance();
        assert_eq!(schedule.due() - start, Duration::from_millis(1));
        schedule.advance();
        assert_eq!(schedule.due() - start, Duration::from_millis(2));
    }

    #[test]
    fn counts_missed_calls() {
        let start = Instant::now();
        let mut schedule = Schedule::new(start, 100.0);
        let end = start + Duration::from_secs(2);
        assert_eq!(schedule.missed(end), 200);
        (0..150).for_each(|_| schedule.advance());
        assert_eq!(schedule.missed(end), 50);
        (0..50).for_each(|_| schedule.advance());
        assert_eq!(schedule.missed(end), 0);
        assert!(schedule.due() >= end);
        assert_eq!(schedule.missed(start), 0);
    }
}
