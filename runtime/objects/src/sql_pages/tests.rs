//! Checks [`PageFile`] against a vector of pages.

use std::sync::Arc;

use proptest::prelude::*;

use super::*;
use crate::limits::WriteLimits;
use crate::memory::MemoryState;
use crate::object::{ObjectState, scope_writes};
use crate::page_file::PageFile;
use crate::transaction::Transaction;
use shardloom_protocol::workload::StateScope;

const KEY: &str = "ada";

#[derive(Clone, Debug)]
enum Step {
    Write(u32, Box<Page>),
    Truncate(u32),
    Flush,
    Commit,
}

/// Generates pages with a run of zeros at any offset, including full and empty pages.
fn page() -> impl Strategy<Value = Box<Page>> {
    let offset = || prop_oneof![Just(0), Just(PAGE_BYTES), 0..=PAGE_BYTES];
    (1..=255_u8, offset(), offset()).prop_map(|(fill, start, end)| {
        let mut page = Box::new([fill; PAGE_BYTES]);
        page[start.min(end)..start.max(end)].fill(0);
        page
    })
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (1..10_u32, page()).prop_map(|(number, page)| Step::Write(number, page)),
        1 => (0..10_u32).prop_map(Step::Truncate),
        2 => Just(Step::Flush),
        1 => Just(Step::Commit),
    ]
}

fn begin(rows: &MemoryState, limits: WriteLimits) -> Transaction {
    Transaction::new(Arc::new(ObjectState::new(Arc::new(rows.clone()), KEY)), limits)
}

fn open(transaction: &Transaction) -> PageFile {
    PageFile::open(transaction).unwrap().unwrap()
}

fn contents(file: &PageFile, transaction: &Transaction) -> Vec<Page> {
    let read = |number| {
        let mut page = [7; PAGE_BYTES];
        file.read(transaction, number, &mut page).unwrap();
        page
    };
    (1..=file.page_count()).map(read).collect()
}

proptest! {
    /// The limits are so low that many flushes are rejected halfway.
    #[test]
    fn flush_is_atomic_and_file_matches_model(
        steps in prop::collection::vec(step(), 0..60),
        batch_bytes in 0..30_000_u64,
        state_bytes in 0..40_000_u64,
    ) {
        let limits = WriteLimits { batch_bytes, state_bytes, changes: 0, ..WriteLimits::default() };
        let mut rows = MemoryState::default();
        let mut transaction = begin(&rows, limits);
        let mut file = open(&transaction);
        let (mut model, mut flushed) = (Vec::<Page>::new(), Vec::new());
        for (stamp, step) in (1..).zip(steps) {
            match step {
                Step::Write(number, page) => {
                    file.write(&transaction, number, &page).unwrap().unwrap();
                    model.resize(model.len().max(number as usize), [0; PAGE_BYTES]);
                    model[number as usize - 1] = *page;
                }
                Step::Truncate(count) => {
                    file.truncate(&transaction, count).unwrap().unwrap();
                    model.truncate(count as usize);
                }
                Step::Flush => {
                    prop_assert_eq!(file.has_changes(), model != flushed);
                    if file.flush(&mut transaction, stamp).unwrap().is_ok() {
                        flushed.clone_from(&model);
                    } else {
                        (file, model) = (open(&transaction), flushed.clone());
                    }
                }
                Step::Commit => {
                    rows.apply(scope_writes(StateScope::Object, KEY, transaction.into_writes()));
                    let row_count = flushed.iter().filter(|page| **page != [0; PAGE_BYTES]).count();
                    prop_assert!(rows.0.len() <= row_count + 1, "a page of zeros must have no row");
                    transaction = begin(&rows, limits);
                    (file, model) = (open(&transaction), flushed.clone());
                }
            }
            prop_assert!(contents(&file, &transaction) == model);
            prop_assert!(contents(&open(&transaction), &transaction) == flushed);
        }
    }

    #[test]
    fn page_keys_round_trip_in_order(first: u32, second: u32) {
        prop_assert_eq!(parse_page_key(&page_key(first)), Some(first));
        prop_assert_eq!(page_key(first).cmp(&page_key(second)), first.cmp(&second));
    }
}

#[test]
fn row_format_is_stable() {
    let mut transaction = begin(&MemoryState::default(), WriteLimits::default());
    let (mut file, mut page) = (open(&transaction), [0; PAGE_BYTES]);
    (page[0], page[PAGE_BYTES - 1]) = (1, 2);
    for number in [1, 26] {
        file.write(&transaction, number, &page).unwrap().unwrap();
    }
    file.flush(&mut transaction, 9).unwrap().unwrap();
    let writes = transaction.into_writes();
    let rows: Vec<_> = writes.iter().map(|row| (&row.key[..], row.value.as_deref().unwrap())).collect();
    let head = [&[0; 15][..], &[9, 0, 0, 0, 26, 1], &[0; 99]].concat();
    let expected: [(&[u8], &[u8]); 3] = [
        (b"\x01\x04$sql00000001", &[0, 0, 0, 0, 0, 0, 0, 0, 0, 2]),
        (b"\x01\x04$sql0000001a", &[0, 8, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2]),
        (b"\x01\x04$sqlhead", &head),
    ];
    assert_eq!(rows, expected);
}
