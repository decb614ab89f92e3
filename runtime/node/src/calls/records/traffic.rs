//! How the calls of this node's shards have fared over the last minutes, moment by moment.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, PoisonError};

use crate::telemetry::latencies::end_of;

/// How long a moment is, in seconds: short enough to see when something began, long enough for few of them.
pub const MOMENT_S: u64 = 10;
/// Moments that are kept, the one that is under way among them: ten minutes.
const MOMENTS_MAX: usize = 61;

/// What was counted of some calls.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Count {
    /// How many there were.
    pub calls: u64,
    /// How many of them have failed.
    pub errors: u64,
    /// How many took less than so many microseconds, and not less than the key before.
    pub latencies: BTreeMap<u64, u64>,
}

impl Count {
    /// Adds others.
    pub fn add(&mut self, other: &Count) {
        self.calls += other.calls;
        self.errors += other.errors;
        for (below, calls) in &other.latencies {
            *self.latencies.entry(*below).or_default() += calls;
        }
    }
}

/// The calls that have ended within one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Moment {
    /// When it began, in moments since 1970.
    pub number: u64,
    /// Calls that clients have sent here and that reached no component.
    pub refused: u64,
    /// The others, by their workloads.
    pub workloads: BTreeMap<String, Count>,
}

/// The last moments.
#[derive(Debug, Default)]
pub struct Traffic(Mutex<VecDeque<Moment>>);

impl Traffic {
    /// Counts a call that has ended in that moment, by its bucket of latencies.
    pub fn note(&self, moment: u64, workload: &str, failed: bool, bucket: usize) {
        self.within(moment, |moment| {
            if !moment.workloads.contains_key(workload) {
                moment.workloads.insert(workload.to_owned(), Count::default());
            }
            let Some(count) = moment.workloads.get_mut(workload) else { return };
            count.calls += 1;
            count.errors += u64::from(failed);
            *count.latencies.entry(end_of(bucket)).or_default() += 1;
        });
    }

    /// Counts a call that could not be served.
    pub fn refuse(&self, moment: u64) {
        self.within(moment, |moment| moment.refused += 1);
    }

    /// All moments before that one, without a gap, the oldest first.
    pub fn before(&self, moment: u64) -> Vec<Moment> {
        let kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let first = moment.saturating_sub(MOMENTS_MAX as u64 - 1);
        let of = |number| kept.iter().find(|moment| moment.number == number).cloned();
        (first..moment).map(|number| of(number).unwrap_or(Moment { number, ..Moment::default() })).collect()
    }

    fn within(&self, number: u64, count: impl FnOnce(&mut Moment)) {
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // A wall clock that is set back adds to the last moment.
        if kept.back().is_none_or(|last| last.number < number) {
            kept.push_back(Moment { number, ..Moment::default() });
        }
        while kept.len() > MOMENTS_MAX {
            kept.pop_front();
        }
        if let Some(last) = kept.back_mut() {
            count(last);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::latencies::bucket_of;

    #[test]
    fn calls_are_counted_in_their_moment_and_moments_follow_without_a_gap() {
        let traffic = Traffic::default();
        traffic.note(100, "w", false, bucket_of(5));
        traffic.note(100, "w", true, bucket_of(900));
        traffic.refuse(102);
        traffic.note(103, "w", false, bucket_of(5));
        let moments = traffic.before(103);
        assert_eq!(moments.len(), MOMENTS_MAX - 1);
        let [.., first, none, refused] = &*moments else { panic!("{moments:?}") };
        let count = &first.workloads["w"];
        assert_eq!((first.number, count.calls, count.errors, count.latencies[&6]), (100, 2, 1, 1));
        assert_eq!((none.number, none.workloads.len()), (101, 0));
        assert_eq!((refused.number, refused.refused), (102, 1));
    }

    #[test]
    fn old_moments_go() {
        let traffic = Traffic::default();
        for number in 0..1_000 {
            traffic.refuse(number);
        }
        assert_eq!(traffic.0.lock().unwrap().len(), MOMENTS_MAX);
        assert!(traffic.before(1_000).iter().all(|moment| moment.refused == 1));
    }
}
