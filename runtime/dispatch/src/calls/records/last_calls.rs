//! The most recent calls on this node's shards, for operators who inspect a single key.

use std::collections::hash_map::DefaultHasher;
use std::collections::{HashMap, VecDeque};
use std::hash::{Hash, Hasher};

use parking_lot::Mutex;
use shardloom_api::location::{CallCause, LastCall};
use smallvec::SmallVec;

/// The number of calls to retain, in about 10 MB. That covers seconds on a busy node and days on a quiet one.
const CALLS_MAX: usize = 100_000;
/// Longer methods are truncated to this many bytes.
const METHOD_BYTES_MAX: usize = 64;
/// The maximum number of calls returned for one key.
const RESULTS_MAX: usize = 20;
/// Erased objects whose calls are cleared together, since clearing scans all calls.
const ERASED_MAX: usize = 1_024;

/// The UTF-8 of a method. Most need no allocation.
type MethodName = SmallVec<u8, 16>;

/// A recorded call. It stores a hash of the key, which is shorter and serves equally well for lookups.
#[derive(Debug)]
struct CallEntry {
    /// `None` once the call is cleared.
    object: Option<u64>,
    at_unix_ms: u64,
    cause: CallCause,
    method: MethodName,
    outcome: &'static str,
    took_us: u64,
    version: u64,
}

/// The details of a call that are known before it runs.
#[derive(Debug)]
pub struct CallInfo {
    object: u64,
    cause: CallCause,
    method: MethodName,
}

impl CallInfo {
    pub fn new(workload: &str, key: &str, cause: CallCause, method: &str) -> CallInfo {
        let cut_offset = method.floor_char_boundary(METHOD_BYTES_MAX);
        CallInfo { object: object_hash(workload, key), cause, method: method.as_bytes()[..cut_offset].into() }
    }
}

/// A ring buffer of the most recent calls.
#[derive(Debug, Default)]
pub struct LastCalls(Mutex<CallRing>);

#[derive(Debug, Default)]
struct CallRing {
    calls: VecDeque<CallEntry>,
    /// The number of calls evicted so far.
    evicted: u64,
    /// For each erased object, the number of the first call after its erasure. Earlier calls are hidden.
    erased: HashMap<u64, u64>,
}

impl LastCalls {
    /// Records a finished call.
    pub fn add(&self, info: &CallInfo, outcome: &'static str, version: u64, at_unix_ms: u64, took_us: u64) {
        let CallInfo { object, cause, method } = info;
        let method = method.clone();
        let entry =
            CallEntry { object: Some(*object), at_unix_ms, cause: *cause, method, outcome, took_us, version };
        let mut ring = self.0.lock();
        if ring.calls.len() == CALLS_MAX {
            ring.calls.pop_front();
            ring.evicted += 1;
        }
        // A ring touches all of its capacity, which must therefore not exceed the limit.
        let len = ring.calls.len();
        if len == ring.calls.capacity() {
            ring.calls.reserve_exact(len.clamp(1, CALLS_MAX - len));
        }
        ring.calls.push_back(entry);
    }

    /// Drops the calls that a key has had so far.
    pub fn forget(&self, workload: &str, key: &str) {
        let mut ring = self.0.lock();
        let CallRing { calls, evicted, erased } = &mut *ring;
        erased.insert(object_hash(workload, key), *evicted + calls.len() as u64);
        if erased.len() < ERASED_MAX {
            return;
        }
        for (number, call) in (*evicted..).zip(calls) {
            if call.object.and_then(|object| erased.get(&object)).is_some_and(|first| number < *first) {
                (call.object, call.method) = (None, MethodName::new());
            }
        }
        erased.clear();
    }

    /// Returns the calls of one key, newest first.
    pub fn for_key(&self, workload: &str, key: &str) -> Vec<LastCall> {
        let object = object_hash(workload, key);
        let ring = self.0.lock();
        let hidden = ring.erased.get(&object).map_or(0, |first| first.saturating_sub(ring.evicted)) as usize;
        let calls =
            ring.calls.iter().enumerate().skip(hidden).rev().filter(|(_, call)| call.object == Some(object));
        let recent = calls.take(RESULTS_MAX).map(|(index, call)| LastCall {
            number: ring.evicted + index as u64,
            at_unix_ms: call.at_unix_ms,
            cause: call.cause,
            method: String::from_utf8_lossy(&call.method).into_owned(),
            outcome: call.outcome.to_owned(),
            took_ms: call.took_us as f64 / 1000.0,
            version: call.version,
        });
        recent.collect()
    }
}

fn object_hash(workload: &str, key: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    (workload, key).hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(calls: &LastCalls, key: &str, method: &str) {
        calls.add(&CallInfo::new("w", key, CallCause::Client, method), "ok", 3, 1_000, 2_500);
    }

    #[test]
    fn returns_newest_calls_first() {
        let calls = LastCalls::default();
        for (key, method) in [("a", "one"), ("b", "other"), ("a", "two")] {
            add(&calls, key, method);
        }
        let recent = calls.for_key("w", "a");
        let methods: Vec<&str> = recent.iter().map(|call| &*call.method).collect();
        assert_eq!((methods, recent[0].took_ms, recent[0].number), (vec!["two", "one"], 2.5, 2));
        assert!(calls.for_key("other", "a").is_empty());
    }

    #[test]
    fn forget_drops_only_earlier_calls_of_the_key() {
        let calls = LastCalls::default();
        add(&calls, "a", "before");
        add(&calls, "b", "other");
        calls.forget("w", "a");
        add(&calls, "a", "after");
        let methods = |key| calls.for_key("w", key).into_iter().map(|call| call.method).collect::<Vec<_>>();
        assert_eq!([methods("a"), methods("b")], [["after"], ["other"]]);
        (0..ERASED_MAX).for_each(|key| calls.forget("w", &key.to_string()));
        assert_eq!([methods("a"), methods("b")], [["after"], ["other"]]);
    }

    #[test]
    fn evicts_calls_and_truncates_methods() {
        let calls = LastCalls::default();
        for _ in 0..CALLS_MAX + 5 {
            add(&calls, "a", &"ü".repeat(METHOD_BYTES_MAX));
        }
        let recent = calls.for_key("w", "a");
        assert_eq!((recent.len(), recent[0].number), (RESULTS_MAX, CALLS_MAX as u64 + 4));
        assert_eq!((calls.0.lock().calls.len(), recent[0].method.len()), (CALLS_MAX, METHOD_BYTES_MAX));
    }
}
