//! A linearizability checker for the operations on one key.
//!
//! It uses the search of Wing and Gong ("Testing and verifying concurrent objects", 1993) with the
//! memoization of Lowe ("Testing for linearizability", 2017): pick an operation that no other must precede,
//! apply it and continue; backtrack if no next operation fits. A combination of applied operations and state
//! is visited only once. A pending operation may be applied at any time after its invocation, or omitted.

use std::collections::HashSet;
use std::fmt;

use super::model::{Model, Operation};

/// The size limit of the memoization set, a few hundred megabytes. A history that needs more is undecided.
const VISITED_MAX: usize = 2_000_000;
/// The number of upcoming answers checked before a pending operation is applied. It is enough to include a
/// read.
const LOOKAHEAD_MAX: usize = 16;
/// The number of operations printed around the point where the search got stuck.
const REPORTED_OPERATIONS_MAX: usize = 24;
/// The number of characters printed of a state or an answer. The end is kept, because it is the most
/// informative.
const REPORTED_CHARACTERS_MAX: usize = 160;
const WORD_BITS: usize = u64::BITS as usize;

/// The reason why no linearization was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinearizeError {
    /// No linearization exists. The text describes where the deepest attempt got stuck.
    Impossible(String),
    /// The search exceeded its memory limit.
    Undecided,
}

impl fmt::Display for LinearizeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LinearizeError::Impossible(message) => f.write_str(message),
            LinearizeError::Undecided => write!(f, "undecided after {VISITED_MAX} tries: use more keys"),
        }
    }
}

/// Identifies a position in the search: the applied operations and the resulting state.
type SearchKey<S> = (usize, Box<[u64]>, Box<[u64]>, S);

struct Search<'a, M: Model> {
    /// Completed operations, sorted by invocation time. `applied` is a bitset of those in the order so far,
    /// and `first` is the first that is not.
    completed: Vec<(&'a Operation<M>, u64, &'a M::Answer)>,
    applied: Vec<u64>,
    first: usize,
    count: usize,
    /// Operations without an answer.
    pending: Vec<&'a Operation<M>>,
    pending_applied: Vec<u64>,
    /// Whether the cutoffs of pending operations are enforced.
    is_strict: bool,
}

/// A frame of the search stack: the state, the remaining candidates, and the operation that led here.
struct SearchFrame<S> {
    state: S,
    next: std::vec::IntoIter<usize>,
    operation: Option<usize>,
}

/// Searches for a linearization of `operations`.
pub fn linearize<M: Model>(operations: &[Operation<M>]) -> Result<(), LinearizeError> {
    find_order(Search::new(operations, false))
}

/// Like [`linearize`], but a pending operation with a [cutoff](Operation::cutoff) either precedes every
/// operation that was invoked after the cutoff, or never takes effect.
pub fn linearize_strict<M: Model>(operations: &[Operation<M>]) -> Result<(), LinearizeError> {
    find_order(Search::new(operations, true))
}

fn find_order<M: Model>(mut search: Search<'_, M>) -> Result<(), LinearizeError> {
    let mut visited: HashSet<SearchKey<M::State>> = HashSet::new();
    let state = M::State::default();
    let mut deepest = (0, state.clone(), search.first);
    let mut steps = vec![SearchFrame { state, next: search.candidates().into_iter(), operation: None }];
    while search.count < search.completed.len() {
        let Some(step) = steps.last_mut() else {
            let (count, state, first) = &deepest;
            return Err(LinearizeError::Impossible(search.explain(*count, state, *first)));
        };
        let Some(candidate) = step.next.next() else {
            let operation = step.operation;
            steps.pop();
            operation.into_iter().for_each(|operation| search.set_applied(operation, false));
            continue;
        };
        let state = search.apply(&step.state, candidate).filter(|state| search.is_viable(state, candidate));
        let Some(state) = state else { continue };
        if search.is_read(candidate) && !search.expires_pending(candidate) {
            // If any valid order exists, one has this read here: it changes nothing, and nothing must precede
            // it.
            step.next = Vec::new().into_iter();
        }
        search.set_applied(candidate, true);
        if !visited.insert(search.key(&state)) {
            search.set_applied(candidate, false);
            continue;
        }
        if visited.len() >= VISITED_MAX {
            return Err(LinearizeError::Undecided);
        }
        if search.count > deepest.0 {
            deepest = (search.count, state.clone(), search.first);
        }
        steps.push(SearchFrame { state, next: search.candidates().into_iter(), operation: Some(candidate) });
    }
    Ok(())
}

impl<'a, M: Model> Search<'a, M> {
    fn new(operations: &'a [Operation<M>], is_strict: bool) -> Self {
        let with_answer =
            |op: &'a Operation<M>| op.end.as_ref().map(|(ended_at, answer)| (op, *ended_at, answer));
        let mut completed: Vec<_> = operations.iter().filter_map(with_answer).collect();
        completed.sort_by_key(|(op, ended_at, _)| (op.invoked, *ended_at));
        let pending: Vec<_> = operations.iter().filter(|op| op.end.is_none()).collect();
        let (applied, pending_applied) =
            (vec![0; completed.len().div_ceil(WORD_BITS)], vec![0; pending.len().div_ceil(WORD_BITS)]);
        Self { completed, applied, first: 0, count: 0, pending, pending_applied, is_strict }
    }

    /// Returns the operations that can come next, which were invoked before every remaining answer. They are
    /// sorted by answer time, with pending operations last.
    fn candidates(&self) -> Vec<usize> {
        let (mut candidates, mut horizon) = (Vec::new(), u64::MAX);
        for (index, (op, end, _)) in self.completed.iter().enumerate().skip(self.first) {
            if op.invoked > horizon {
                break;
            }
            if !bit(&self.applied, index) {
                horizon = horizon.min(*end);
                candidates.push(index);
            }
        }
        candidates.sort_by_key(|index| self.completed[*index].1);
        let open = self.open_pending().filter(|(_, op)| op.invoked <= horizon);
        candidates.extend(open.map(|(index, _)| self.completed.len() + index));
        candidates
    }

    /// The pending operations that are not in the order yet and can still take effect.
    fn open_pending(&self) -> impl Iterator<Item = (usize, &Operation<M>)> {
        let latest = if self.is_strict { self.latest_invocation() } else { 0 };
        let pending = self.pending.iter().copied().enumerate();
        pending.filter(move |(index, op)| !bit(&self.pending_applied, *index) && !is_expired(op, latest))
    }

    /// The latest invocation time among the operations in the order so far.
    fn latest_invocation(&self) -> u64 {
        let word = self.applied.iter().rposition(|word| *word != 0);
        let latest_completed =
            word.map(|word| self.completed[word * WORD_BITS + self.applied[word].ilog2() as usize].0);
        let pending = self.pending.iter().enumerate().filter(|(index, _)| bit(&self.pending_applied, *index));
        pending.map(|(_, op)| *op).chain(latest_completed).map(|op| op.invoked).max().unwrap_or(0)
    }

    /// Whether choosing this answered operation rules out a pending one. If so, even a read is a choice that
    /// the search may have to undo.
    fn expires_pending(&self, candidate: usize) -> bool {
        self.is_strict
            && self.open_pending().any(|(_, op)| is_expired(op, self.completed[candidate].0.invoked))
    }

    /// Returns the state after an operation. Returns `None` if its answer differs from the model's, or if it
    /// is pending and would change nothing.
    fn apply(&self, state: &M::State, candidate: usize) -> Option<M::State> {
        let Some((op, _, answer)) = self.completed.get(candidate) else {
            let (next_state, _) = M::apply(state, &self.pending[candidate - self.completed.len()].call);
            return Some(next_state).filter(|next_state| next_state != state);
        };
        let (next_state, expected) = M::apply(state, &op.call);
        (expected == **answer).then_some(next_state)
    }

    /// Returns whether the upcoming answers are still reachable from `state`. Only pending operations are
    /// checked, because they are speculative.
    fn is_viable(&self, state: &M::State, candidate: usize) -> bool {
        let unapplied_ops = self
            .completed
            .iter()
            .enumerate()
            .skip(self.first)
            .filter(|(index, _)| !bit(&self.applied, *index));
        candidate < self.completed.len()
            || unapplied_ops.take(LOOKAHEAD_MAX).all(|(_, (.., answer))| M::may_reach(state, answer))
    }

    fn is_read(&self, candidate: usize) -> bool {
        self.completed.get(candidate).is_some_and(|(op, ..)| M::is_read(&op.call))
    }

    fn set_applied(&mut self, candidate: usize, is_applied: bool) {
        let Some(pending) = candidate.checked_sub(self.completed.len()) else {
            self.applied[candidate / WORD_BITS] ^= 1 << (candidate % WORD_BITS);
            if is_applied {
                self.count += 1;
                while self.first < self.completed.len() && bit(&self.applied, self.first) {
                    self.first += 1;
                }
            } else {
                self.count -= 1;
                self.first = self.first.min(candidate);
            }
            return;
        };
        self.pending_applied[pending / WORD_BITS] ^= 1 << (pending % WORD_BITS);
    }

    /// All operations before `first` are applied, and later applied ones are close to it, so the key stays
    /// small in a long history.
    fn key(&self, state: &M::State) -> SearchKey<M::State> {
        let beyond = &self.applied[(self.first / WORD_BITS).min(self.applied.len())..];
        let end = beyond.iter().rposition(|word| *word != 0).map_or(0, |last| last + 1);
        (self.first, beyond[..end].into(), self.pending_applied.as_slice().into(), state.clone())
    }

    fn explain(&self, count: usize, state: &M::State, first: usize) -> String {
        let total = self.completed.len();
        let state = format_truncated(state);
        let mut message =
            format!("no order explains more than {count} of {total} answers; at {state} it ends, near:");
        let cutoff_time = self.completed.get(first).map_or(0, |(op, ..)| op.invoked);
        let nearby_ops = self
            .completed
            .iter()
            .skip(first.saturating_sub(REPORTED_OPERATIONS_MAX / 3))
            .take(REPORTED_OPERATIONS_MAX);
        for (op, end, answer) in nearby_ops {
            let (client, call, answer) = (op.client, &op.call, format_truncated(answer));
            message +=
                &format!("\n  {:>14} to {end:>14} ns, client {client}: {call:?} -> {answer}", op.invoked);
        }
        for op in self.pending.iter().filter(|op| op.invoked <= cutoff_time).take(REPORTED_OPERATIONS_MAX) {
            let (client, call) = (op.client, &op.call);
            let cutoff = op.cutoff.filter(|_| self.is_strict);
            let end = cutoff.map_or("no answer".to_owned(), |time_ns| format!("unknown at {time_ns} ns"));
            message += &format!("\n  {:>14} on, client {client}: {call:?}, {end}", op.invoked);
        }
        message
    }
}

fn is_expired<M: Model>(pending: &Operation<M>, now: u64) -> bool {
    pending.cutoff.is_some_and(|cutoff| cutoff < now)
}

fn format_truncated(value: &impl fmt::Debug) -> String {
    let text = format!("{value:?}");
    let skipped_chars = text.chars().count().saturating_sub(REPORTED_CHARACTERS_MAX);
    if skipped_chars == 0 {
        text
    } else {
        format!("...{}", text.chars().skip(skipped_chars).collect::<String>())
    }
}

fn bit(words: &[u64], index: usize) -> bool {
    words[index / WORD_BITS] >> (index % WORD_BITS) & 1 == 1
}
