//! A shard's record of the requests that it has executed.

use std::collections::{BTreeMap, VecDeque};

use super::id::RequestId;
use crate::ids::Position;
use crate::protocol::rules::{AllRules, Rule, Rules};

/// Maximum number of processes tracked, which allows several restarts of each node in a large cluster. The
/// least recently active process is evicted first.
pub const PROCESSES_MAX: usize = 256;
/// When the history is full, one in this many of a process's requests is evicted at once, so that not every
/// new request triggers an eviction.
const EVICTION_DIVISOR: usize = 4;

/// A shard's knowledge of whether a request was executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestStatus {
    /// The request has not been executed.
    New,
    /// The request was executed by the log entry at this position, which is 0 if unknown.
    Executed(Position),
    /// The request may have been executed, but no record remains.
    Forgotten,
}

/// The requests of one process.
#[derive(Clone, Debug, Default)]
pub(super) struct ProcessHistory {
    /// Requests with lower numbers are unknown, because they have finished or were evicted.
    pub(super) known_from: u64,
    /// The executed requests, sorted by number.
    pub(super) executed: VecDeque<(u64, Position)>,
    /// The value of the request counter when the process was last active.
    pub(super) last_active: u64,
}

/// The requests that a shard has executed and that may still be retried.
#[derive(Clone, Debug, Default)]
pub struct RequestHistory {
    pub(super) processes: BTreeMap<u64, ProcessHistory>,
    /// The highest request number of any process that was evicted entirely.
    pub(super) evicted_upto: u64,
    /// The number of requests recorded so far.
    pub(super) count: u64,
    /// The number of requests currently stored.
    pub(super) stored_count: usize,
}

impl RequestHistory {
    /// Records that the entry at `position` has executed a request. Calls `forget` for each entry whose
    /// request can no longer be retried. Returns whether this request can still be retried.
    pub fn record(&mut self, id: RequestId, position: Position, mut forget: impl FnMut(Position)) -> bool {
        self.count += 1;
        let process = self.processes.entry(id.process()).or_default();
        process.last_active = self.count;
        let number = id.number();
        let open = number >= process.known_from;
        if open {
            match process.insert(number, position) {
                None => self.stored_count += 1,
                Some(before) if before != position => forget(before),
                Some(_) => {}
            }
        }
        self.stored_count -= process.forget_below(id.open_from(), &mut forget);
        open
    }

    /// Shrinks the history to at most `requests_max` requests and [`PROCESSES_MAX`] processes. Requests are
    /// evicted from the process that has the most, so that a busy node does not displace the requests of
    /// others.
    pub fn shrink(&mut self, requests_max: usize, mut forget: impl FnMut(Position)) {
        while self.stored_count > requests_max {
            let largest = self.processes.values_mut().max_by_key(|process| process.executed.len());
            let Some(process) = largest else { return };
            let last = process.executed.len().div_ceil(EVICTION_DIVISOR) - 1;
            let new_floor = process.executed[last].0 + 1;
            self.stored_count -= process.forget_below(new_floor, &mut forget);
        }
        while self.processes.len() > PROCESSES_MAX {
            let idlest = self.processes.iter().min_by_key(|(_, process)| process.last_active);
            let Some(idlest) = idlest.map(|(process_id, _)| *process_id) else { return };
            if let Some(mut process) = self.processes.remove(&idlest) {
                self.evicted_upto = self.evicted_upto.max(process.newest());
                self.stored_count -= process.forget_below(u64::MAX, &mut forget);
            }
        }
    }

    /// Returns whether a request has been executed.
    pub fn status(&self, id: RequestId) -> RequestStatus {
        self.status_with_rules(AllRules, id)
    }

    /// Like [`RequestHistory::status`], but enforces only `rules`.
    pub fn status_with_rules(&self, rules: impl Rules, id: RequestId) -> RequestStatus {
        let number = id.number();
        let forgotten = if rules.is_enabled(Rule::ForgottenIsNotNew) {
            RequestStatus::Forgotten
        } else {
            RequestStatus::New
        };
        let Some(process) = self.processes.get(&id.process()) else {
            // An unknown process is either new or was evicted entirely. The request's timestamp distinguishes
            // the two, and a wrong clock can only make too many requests count as forgotten. Older builds
            // number requests from 0, so their requests are treated as new.
            return if id.is_timed() && number <= self.evicted_upto { forgotten } else { RequestStatus::New };
        };
        if number < process.known_from {
            return forgotten;
        }
        match process.find(number) {
            Ok(index) => RequestStatus::Executed(process.executed[index].1),
            Err(_) => RequestStatus::New,
        }
    }
}

impl ProcessHistory {
    fn find(&self, number: u64) -> Result<usize, usize> {
        // Most requests are newer than all recorded ones.
        match self.executed.back() {
            Some((newest, _)) if *newest >= number => {
                self.executed.binary_search_by_key(&number, |(number, _)| *number)
            }
            _ => Err(self.executed.len()),
        }
    }

    /// Returns the previous position if the request was already recorded.
    fn insert(&mut self, number: u64, position: Position) -> Option<Position> {
        match self.find(number) {
            Ok(index) => Some(std::mem::replace(&mut self.executed[index].1, position)),
            Err(index) => {
                self.executed.insert(index, (number, position));
                None
            }
        }
    }

    /// Returns the number of requests removed.
    fn forget_below(&mut self, number: u64, forget: &mut impl FnMut(Position)) -> usize {
        self.known_from = self.known_from.max(number);
        let old_len = self.executed.len();
        while let Some((_, position)) = self.executed.pop_front_if(|(oldest, _)| *oldest < number) {
            forget(position);
        }
        old_len - self.executed.len()
    }

    /// Returns the highest request number that counts as forgotten if this process is evicted.
    fn newest(&self) -> u64 {
        let last_executed = self.executed.back().map_or(0, |(number, _)| *number);
        last_executed.max(self.known_from.saturating_sub(1))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;
    use crate::requests::OpenRequests;

    fn record(history: &mut RequestHistory, id: RequestId, log_position: u64) -> Vec<u64> {
        let mut forgotten = Vec::new();
        history.record(id, Position(log_position), |position| forgotten.push(position.0));
        forgotten
    }

    #[test]
    fn open_request_outlives_other_traffic() {
        let mut history = RequestHistory::default();
        let (mut first, mut other_requests) = (OpenRequests::new(1), OpenRequests::new(2));
        let retried_request = first.begin(1_000);
        record(&mut history, retried_request, 1);
        for position in 2..100_000 {
            let id = other_requests.begin(1_000 + position);
            record(&mut history, id, position);
            other_requests.end(id);
        }
        history.shrink(100, |_| ());
        assert_eq!(history.status(retried_request), RequestStatus::Executed(Position(1)));
        assert!(history.stored_count <= 2, "finished requests are dropped");
        first.end(retried_request);
        assert_eq!(record(&mut history, first.begin(200_000), 100_000), [1]);
        assert_eq!(
            history.status(retried_request),
            RequestStatus::Forgotten,
            "a late attempt is not executed"
        );
    }

    #[test]
    fn evicted_request_is_never_new() {
        let mut history = RequestHistory::default();
        let (mut busy, mut quiet_requests) = (OpenRequests::new(1), OpenRequests::new(2));
        let slow = busy.begin(1);
        let late_request = quiet_requests.begin(1);
        record(&mut history, late_request, 1);
        let first = busy.begin(2);
        record(&mut history, first, 2);
        for position in 3..1_000 {
            record(&mut history, busy.begin(position), position);
            history.shrink(100, |_| ());
        }
        assert!(history.stored_count <= 100);
        assert_eq!(history.status(first), RequestStatus::Forgotten);
        assert_eq!(
            history.status(slow),
            RequestStatus::Forgotten,
            "the request was not executed, but the history cannot know that"
        );
        assert_eq!(
            history.status(late_request),
            RequestStatus::Executed(Position(1)),
            "another node's history is unaffected"
        );
        assert_eq!(history.status(busy.begin(1_000)), RequestStatus::New);
    }

    #[test]
    fn evicted_process_is_not_new() {
        let mut history = RequestHistory::default();
        let mut idle = OpenRequests::new(u64::MAX);
        let retried_request = idle.begin(10);
        record(&mut history, retried_request, 1);
        for process in 0..PROCESSES_MAX as u64 {
            record(&mut history, OpenRequests::new(process).begin(100 + process), 2 + process);
            history.shrink(usize::MAX, |_| ());
        }
        assert_eq!(history.processes.len(), PROCESSES_MAX);
        assert_eq!(history.status(retried_request), RequestStatus::Forgotten);
        assert_eq!(history.status(idle.begin(100)), RequestStatus::New);
        assert_eq!(history.status(RequestId(9_999 << 64 | 3)), RequestStatus::New, "numbering starts at 0");
    }

    #[derive(Clone, Debug)]
    enum HistoryAction {
        /// A process accepts a request.
        Begin(usize),
        /// An attempt of a request arrives, possibly long after the request has finished.
        Arrive(usize),
        /// The accepting process has replied or timed out.
        End(usize),
        /// The history is encoded and decoded again.
        Reopen,
    }

    fn step() -> impl Strategy<Value = HistoryAction> {
        prop_oneof![
            4 => (0usize..3).prop_map(HistoryAction::Begin),
            8 => any::<usize>().prop_map(HistoryAction::Arrive),
            3 => any::<usize>().prop_map(HistoryAction::End),
            1 => Just(HistoryAction::Reopen),
        ]
    }

    proptest! {
        #[test]
        fn no_request_executes_twice(steps in prop::collection::vec(step(), 1..400), room in 1usize..40) {
            let mut memory = RequestHistory::default();
            let mut processes: Vec<OpenRequests> = (0..3).map(OpenRequests::new).collect();
            let mut requests: Vec<(usize, RequestId, bool)> = Vec::new();
            let mut done = BTreeSet::new();
            let mut at = 0;
            for (now, step) in (1..).zip(steps) {
                match step {
                    HistoryAction::Begin(process) => requests.push((process, processes[process].begin(now * 3), true)),
                    HistoryAction::Arrive(index) if !requests.is_empty() => {
                        let (_, id, open) = requests[index % requests.len()];
                        match memory.status(id) {
                            RequestStatus::New => {
                                prop_assert!(done.insert(id), "{id:?} is executed twice");
                                at += 1;
                                memory.record(id, Position(at), |_| ());
                                memory.shrink(room, |_| ());
                            }
                            RequestStatus::Executed(_) => prop_assert!(done.contains(&id)),
                            // If the capacity covers all requests ever accepted, only finished ones are
                            // forgotten.
                            RequestStatus::Forgotten => prop_assert!(!open || requests.len() > room),
                        }
                    }
                    HistoryAction::End(index) if !requests.is_empty() => {
                        let index = index % requests.len();
                        let (process, id, _) = requests[index];
                        processes[process].end(id);
                        requests[index].2 = false;
                    }
                    HistoryAction::Reopen => memory = RequestHistory::decode(&memory.encode()).unwrap(),
                    _ => {}
                }
            }
        }
    }
}
