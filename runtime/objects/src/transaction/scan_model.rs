//! Compares the pages of forward and reverse scans with a plain map, through all the views that a node stacks
//! under a transaction.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;

use super::{KeySpace, ScanMode, StateError, StateView, Transaction, WriteLimits, next_key, ttl_row};
use crate::memory::MemoryState;
use crate::object::{self, ObjectState};
use crate::scan::SCAN_BYTES_MAX;
use crate::unexpired::UnexpiredView;

/// Values expire at this time, or one millisecond later.
const NOW: u64 = 10;
const OBJECT: &str = "o";

type Row = (Bytes, Bytes);

/// A state that counts the rows that its scans return.
struct CountingState {
    state: MemoryState,
    rows_read: AtomicUsize,
}

impl CountingState {
    fn count(&self, page: Vec<Row>) -> Vec<Row> {
        self.rows_read.fetch_add(page.len(), Ordering::Relaxed);
        page
    }
}

impl StateView for CountingState {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StateError> {
        self.state.get(key)
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<Row>, StateError> {
        Ok(self.count(self.state.scan(start, end, rows, bytes)?))
    }

    fn scan_reverse(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<Row>, StateError> {
        Ok(self.count(self.state.scan_reverse(start, end, rows, bytes)?))
    }

    fn bytes(&self) -> u64 {
        self.state.bytes()
    }
}

/// Generates few distinct keys, so that rows, changes and bounds collide.
fn key() -> impl Strategy<Value = Vec<u8>> {
    vec(prop_oneof![Just(0), Just(7), Just(255)], 0..=3)
}

/// Generates sizes of which three can fill a page.
fn value_bytes() -> impl Strategy<Value = usize> {
    prop_oneof![5 => 0_usize..20, 1 => 350_000_usize..400_000]
}

/// Splits rows into the pages that the interface specifies.
fn paginate(rows: Vec<Row>, rows_max: usize) -> Vec<Vec<Row>> {
    let mut pages: Vec<Vec<Row>> = Vec::new();
    let bytes = |page: &[Row]| page.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
    for row in rows {
        match pages.last_mut() {
            Some(page) if page.len() < rows_max && bytes(page) < SCAN_BYTES_MAX => page.push(row),
            _ => pages.push(vec![row]),
        }
    }
    pages
}

/// Replaces each value with its first byte and its size, which keeps failure messages short.
fn summary(page: &[Row]) -> Vec<(Bytes, Option<u8>, usize)> {
    page.iter().map(|(key, value)| (key.clone(), value.first().copied(), value.len())).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]

    #[test]
    fn pages_match_plain_map(
        stored in btree_map(key(), (value_bytes(), option::of(NOW..=NOW + 1)), 0..30),
        changes in btree_map(key(), option::of(value_bytes()), 0..15),
        start in prop_oneof![Just(Vec::new()), key()],
        end in option::of(key()),
        rows_max in 1_usize..12,
        in_bucket in any::<bool>(),
        in_object in any::<bool>(),
        is_sweeping in any::<bool>(),
    ) {
        let spaces = [KeySpace::plain(), KeySpace::bucket("b").unwrap(), KeySpace::bucket("").unwrap(), KeySpace::bucket("c").unwrap()];
        let space = &spaces[usize::from(in_bucket)];
        let owner = if in_object { object::prefix(OBJECT) } else { Bytes::new() };
        let row_key = |owner: &[u8], space: &KeySpace, key: &[u8]| Bytes::from([owner, &space.key(key)].concat());
        let (mut state, mut model) = (MemoryState::default(), BTreeMap::new());
        for other_owner in [Bytes::new(), object::prefix(""), object::prefix(OBJECT), object::prefix("oo")] {
            for other_space in spaces.iter().filter(|other| *other != space || other_owner != owner) {
                state.0.extend([&b""[..], &[255; 4]].map(|key| (row_key(&other_owner, other_space, key), "foreign".into())));
            }
        }
        for (key, (bytes, expires)) in stored {
            let (row, value) = (row_key(&owner, space, &key), Bytes::from(vec![b's'; bytes]));
            state.0.extend(expires.map(|time| (ttl_row(&row), time.to_be_bytes().to_vec().into())));
            state.0.insert(row, value.clone());
            if !(is_sweeping && expires == Some(NOW)) {
                model.insert(key, value);
            }
        }

        let mut view: Arc<dyn StateView> = Arc::new(state);
        if is_sweeping {
            view = Arc::new(UnexpiredView::new(view, NOW));
        }
        if in_object {
            view = Arc::new(ObjectState::new(view, OBJECT));
        }
        let mut transaction = Transaction::new(view, WriteLimits::default());
        for (key, bytes) in changes {
            if let Some(bytes) = bytes {
                transaction.set(space, &key, vec![b'c'; bytes]).unwrap().unwrap();
                model.insert(key, vec![b'c'; bytes].into());
            } else {
                transaction.delete(space, &key).unwrap().unwrap();
                model.remove(&key);
            }
        }

        model.retain(|key, _| start <= *key && end.as_ref().is_none_or(|end| key < end));
        for mode in [ScanMode::Forward, ScanMode::Reverse] {
            let mut rows: Vec<Row> = model.iter().map(|(key, value)| (space.key(key), value.clone())).collect();
            if mode == ScanMode::Reverse {
                rows.reverse();
            }
            let (mut start, mut end) = (start.clone(), end.clone());
            let pages = paginate(rows, rows_max);
            for (index, expected) in pages.iter().enumerate() {
                let page = transaction.scan_by(mode, space, &start, end.as_deref(), rows_max).unwrap();
                let actual: Vec<Row> = page.rows.iter().map(|(key, value)| (space.key(key), value.clone())).collect();
                prop_assert_eq!(summary(&actual), summary(expected), "{:?}, page {}", mode, index);
                prop_assert!(!page.complete || index + 1 == pages.len());
                let (last, _) = page.rows.last().unwrap();
                if mode == ScanMode::Reverse {
                    end = Some(last.to_vec());
                } else {
                    start = next_key(last).to_vec();
                }
            }
            let page = transaction.scan_by(mode, space, &start, end.as_deref(), rows_max).unwrap();
            prop_assert_eq!((summary(&page.rows), page.complete), (Vec::new(), true));
        }
    }
}

#[test]
fn limit_bounds_the_rows_read() {
    let (space, key) = (KeySpace::plain(), |number: u32| format!("m/{number:04}").into_bytes());
    let row = |number| ([object::prefix(OBJECT), space.key(&key(number))].concat().into(), Bytes::new());
    let state = MemoryState((0..5_000).map(row).collect());
    let state = Arc::new(CountingState { state, rows_read: AtomicUsize::new(0) });
    let view = ObjectState::new(Arc::<CountingState>::clone(&state), OBJECT);
    let mut transaction = Transaction::new(Arc::new(view), WriteLimits::default());
    transaction.delete(&space, &key(4_999)).unwrap().unwrap();

    let page = transaction.scan_reverse(&space, b"m/", Some(b"m0"), 20).unwrap();
    let keys: Vec<Vec<u8>> = page.rows.iter().map(|(key, _)| key.to_vec()).collect();
    assert_eq!(keys, (4_979..4_999).rev().map(key).collect::<Vec<_>>());
    assert_eq!(state.rows_read.load(Ordering::Relaxed), 21, "the page and the deleted row");
}
