//! Compares a transaction with a plain map under the same operations. All results, sizes and rejections must
//! match.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

use super::{KeySpace, Rejection, StateError, StateView, Transaction, WriteLimits, next_key};
use crate::memory::MemoryState;
use crate::scan::{SCAN_BYTES_MAX, SCAN_ROWS_MAX};

const LIMITS: WriteLimits = WriteLimits {
    event_bytes: 0,
    object_bytes: None,
    key_bytes: 3,
    value_bytes: 500_000,
    changes: 8,
    batch_bytes: 1_200_000,
    state_bytes: 1_000_000,
};

type Map = BTreeMap<Bytes, Bytes>;

/// A state view that asserts that no scan requests more than one page.
struct PageCheckedState(MemoryState);

impl StateView for PageCheckedState {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StateError> {
        self.0.get(key)
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        assert!(rows > 0 && rows <= SCAN_ROWS_MAX && bytes > 0 && bytes <= SCAN_BYTES_MAX);
        self.0.scan(start, end, rows, bytes)
    }

    fn scan_reverse(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        self.0.scan_reverse(start, end, rows, bytes)
    }

    fn bytes(&self) -> u64 {
        self.0.bytes()
    }
}

#[derive(Debug, Clone)]
enum Operation {
    Set(Vec<u8>, usize),
    Delete(Vec<u8>),
    Scan(Vec<u8>, Option<Vec<u8>>, usize),
}

fn bytes(map: &Map) -> u64 {
    map.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum()
}

fn key() -> impl Strategy<Value = Vec<u8>> {
    // Use few keys, so that they collide. Some are one byte over the limit.
    vec(prop_oneof![Just(0), Just(7), Just(255)], 0..=4)
}

fn value_bytes() -> impl Strategy<Value = usize> {
    prop_oneof![4 => 0_usize..20, 1 => 300_000_usize..=500_001]
}

fn operation() -> impl Strategy<Value = Operation> {
    prop_oneof![
        4 => (key(), value_bytes()).prop_map(|(key, bytes)| Operation::Set(key, bytes)),
        2 => key().prop_map(Operation::Delete),
        2 => (key(), proptest::option::of(key()), 1_usize..6)
            .prop_map(|(start, end, rows)| Operation::Scan(start, end, rows)),
    ]
}

/// Returns the map with the changes applied.
fn merged(initial_rows: &Map, changes: &BTreeMap<Bytes, Option<Bytes>>) -> Map {
    let mut merged_rows = initial_rows.clone();
    for (key, value) in changes {
        match value {
            Some(value) => merged_rows.insert(key.clone(), value.clone()),
            None => merged_rows.remove(key),
        };
    }
    merged_rows
}

/// Returns the outcome that the limits prescribe for the changes as a whole.
fn expected_outcome(
    initial_rows: &Map,
    changes: &BTreeMap<Bytes, Option<Bytes>>,
    is_set_operation: bool,
) -> &'static str {
    let batch: usize =
        changes.iter().map(|(key, value)| key.len() + value.as_ref().map_or(0, Bytes::len)).sum();
    if changes.len() > LIMITS.changes as usize || batch as u64 > LIMITS.batch_bytes {
        "too large"
    } else if is_set_operation
        && bytes(&merged(initial_rows, changes)) > LIMITS.state_bytes.max(bytes(initial_rows))
    {
        "quota"
    } else {
        "taken"
    }
}

fn outcome_name(result: &Result<(), Rejection>) -> &'static str {
    match result {
        Ok(()) => "taken",
        Err(Rejection::TooLarge(_)) => "too large",
        Err(Rejection::Quota(_) | Rejection::ObjectQuota(_)) => "quota",
        Err(Rejection::Invalid(_) | Rejection::NotGranted(_)) => "not for values",
    }
}

/// Reads a range page by page, as a guest would.
fn walk(transaction: &Transaction, space: &KeySpace, start: &[u8], end: Option<&[u8]>, rows: usize) -> Map {
    let (mut all_rows, mut next) = (Map::new(), start.to_vec());
    loop {
        let page = transaction.scan(space, &next, end, rows).unwrap();
        assert!(page.rows.len() <= rows && page.rows.is_sorted_by(|one, other| one.0 < other.0));
        let Some((last, _)) = page.rows.last() else { return all_rows };
        next = next_key(last).to_vec();
        let (complete, previous_count) = (page.complete, all_rows.len());
        let page_len = page.rows.len();
        all_rows.extend(page.rows);
        assert_eq!(all_rows.len(), previous_count + page_len, "no row twice");
        if complete {
            assert_eq!(transaction.scan(space, &next, end, rows).unwrap().rows, []);
            return all_rows;
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn transaction_matches_plain_map(
        before in btree_map(vec(prop_oneof![Just(0), Just(7), Just(255)], 0..=3), value_bytes(), 0..12),
        steps in vec(operation(), 1..30),
        in_bucket in any::<bool>(),
    ) {
        let space = if in_bucket { KeySpace::bucket("b").unwrap() } else { KeySpace::plain() };
        let neighbours = [KeySpace::bucket("a").unwrap(), KeySpace::bucket("bb").unwrap(), KeySpace::bucket("c").unwrap()];
        let mut before: Map = before
            .into_iter()
            .map(|(key, bytes)| (space.key(&key), Bytes::from(vec![b'o'; bytes])))
            .collect();
        before.extend(neighbours.map(|space| (space.key(b""), Bytes::from_static(b"not ours"))));
        let mut transaction = Transaction::new(Arc::new(PageCheckedState(MemoryState(before.clone()))), LIMITS);
        let mut changes: BTreeMap<Bytes, Option<Bytes>> = BTreeMap::new();
        for step in steps {
            let (key, value) = match step {
                Operation::Scan(start, end, rows) => {
                    let (from, until) = (space.key(&start), end.as_ref().map_or(space.end(), |end| space.key(end)));
                    let expected: Map = merged(&before, &changes)
                        .into_iter()
                        .filter(|(key, _)| from <= *key && *key < until)
                        .map(|(key, value)| (space.guest_key(&key), value))
                        .collect();
                    prop_assert_eq!(walk(&transaction, &space, &start, end.as_deref(), rows), expected);
                    continue;
                }
                Operation::Set(key, bytes) => (key, Some(vec![b'n'; bytes])),
                Operation::Delete(key) => (key, None),
            };
            let mut wanted = changes.clone();
            wanted.insert(space.key(&key), value.clone().map(Bytes::from));
            let too_large = key.len() > 3 || value.as_ref().is_some_and(|value| value.len() > 500_000);
            let expected = if too_large { "too large" } else { expected_outcome(&before, &wanted, value.is_some()) };
            let result = match value {
                Some(value) => transaction.set(&space, &key, value),
                None => transaction.delete(&space, &key),
            };
            prop_assert_eq!(outcome_name(&result.unwrap()), expected);
            if expected == "taken" {
                changes = wanted;
            }
            let expected_value = merged(&before, &changes).get(&space.key(&key)).cloned();
            prop_assert_eq!(transaction.get(&space, &key).unwrap(), expected_value);
        }
        let writes = transaction.into_writes();
        let actual_changes: BTreeMap<Bytes, Option<Bytes>> =
            writes.iter().map(|write| (write.key.clone(), write.value.clone())).collect();
        prop_assert!(writes.is_sorted_by(|one, other| one.key < other.key));
        prop_assert_eq!(actual_changes, changes);
    }
}
