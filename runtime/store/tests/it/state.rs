//! Tests of the state store against a model, with tables small enough that merges take many steps.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use proptest::prelude::*;
use shardloom_store::state::{Direction, Scan, StateStore, StoreOptions};
use shardloom_store::{DbError, DiskSpace, SpaceWatermarks};

pub(crate) type Rows = BTreeMap<Bytes, Bytes>;
/// The changes of one transaction, by group and key.
pub(crate) type Changes = BTreeMap<(u64, u16), Option<Bytes>>;

const HOUR: Duration = Duration::from_secs(3600);
const GROUPS: u64 = 4;
const KEYS: u16 = 300;

pub(crate) fn try_open(dir: &Path, table_bytes: u64) -> Result<StateStore, DbError> {
    let space = DiskSpace::open(dir, SpaceWatermarks { low_bytes: 0, high_bytes: 0 }).unwrap();
    StateStore::open(
        dir,
        &space,
        StoreOptions { cache_bytes: 256 << 10, table_bytes, ..StoreOptions::default() },
    )
}

pub(crate) fn key(number: u16) -> Bytes {
    format!("{number:05}").into()
}

pub(crate) fn tables(dir: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    files.filter(|file| file.extension().is_some_and(|extension| extension == "table")).collect()
}

/// A store and its expected contents.
pub(crate) struct Checked {
    pub(crate) store: StateStore,
    pub(crate) groups: BTreeMap<u64, Rows>,
}

impl Checked {
    pub(crate) fn new(dir: &Path, table_bytes: u64) -> Checked {
        Checked { store: try_open(dir, table_bytes).unwrap(), groups: BTreeMap::new() }
    }

    pub(crate) fn write(&mut self, changes: Changes) {
        let (mut transaction, mut growth) = (self.store.begin(), BTreeMap::<u64, i64>::new());
        for ((group, number), value) in changes {
            transaction.write(group, &key(number), value.clone()).unwrap();
            let (rows, size) = (self.groups.entry(group).or_default(), |value: Bytes| 5 + value.len() as i64);
            let old = match value.clone() {
                Some(value) => rows.insert(key(number), value),
                None => rows.remove(&key(number)),
            };
            *growth.entry(group).or_default() += value.map_or(0, size) - old.map_or(0, size);
        }
        growth.into_iter().for_each(|(group, growth)| transaction.record_growth(group, growth));
        transaction.commit().unwrap();
    }

    /// Compacts until no step is due, as if this much time had passed.
    pub(crate) fn settle(&self, later: Duration) {
        assert!(
            (0..100_000).any(|_| !self.store.compact(SystemTime::now() + later).unwrap()),
            "compaction never ends"
        );
    }

    fn check_all(&self) {
        for (group, rows) in &self.groups {
            assert_eq!(
                self.store.scan(*group, Scan::ALL).unwrap(),
                Vec::from_iter(rows.clone()),
                "group {group}"
            );
            for number in 0..KEYS {
                assert_eq!(self.store.get(*group, &key(number)).unwrap().as_ref(), rows.get(&key(number)));
            }
        }
    }
}

#[derive(Clone, Debug)]
enum Step {
    Write(Changes),
    /// A transaction that is dropped.
    Abort(Changes),
    Clear(u64),
    Get(u64, u16),
    Scan {
        group: u64,
        start: u16,
        length: u16,
        rows_max: usize,
        is_reverse: bool,
    },
    /// This many steps of compaction, this many hours from now.
    Compact(usize, u32),
    Reopen,
}

fn changes() -> impl Strategy<Value = Changes> {
    let value = || (any::<u8>(), 0_usize..300).prop_map(|(byte, length)| Bytes::from(vec![byte; length]));
    let scattered =
        prop::collection::btree_map((0..GROUPS, 0..KEYS), prop::option::weighted(0.7, value()), 0..40);
    let range =
        (0..GROUPS, 0..KEYS, 0..KEYS, prop::option::of(value())).prop_map(|(group, start, length, value)| {
            (start..KEYS.min(start + length)).map(|number| ((group, number), value.clone())).collect()
        });
    prop_oneof![scattered, range]
}

fn step() -> impl Strategy<Value = Step> {
    // Scans repeat a few bounds, so that they meet cached gaps.
    let bound = || (0..=4_u16).prop_map(|quarter| quarter * KEYS / 4);
    let scan = (0..GROUPS, bound(), bound(), 1_usize..400, any::<bool>());
    prop_oneof![
        20 => changes().prop_map(Step::Write),
        2 => changes().prop_map(Step::Abort),
        1 => (0..GROUPS).prop_map(Step::Clear),
        10 => (0..GROUPS, 0..KEYS).prop_map(|(group, number)| Step::Get(group, number)),
        30 => scan.prop_map(|(group, start, length, rows_max, is_reverse)| Step::Scan { group, start, length, rows_max, is_reverse }),
        12 => (1_usize..4, prop::sample::select(&[0, 0, 1, 30][..])).prop_map(|(steps, hours)| Step::Compact(steps, hours)),
        1 => Just(Step::Reopen),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, max_shrink_iters: 300, ..ProptestConfig::default() })]

    #[test]
    fn store_matches_model(steps in prop::collection::vec(step(), 1..250), table_bytes in 2_000_u64..40_000) {
        let dir = tempfile::tempdir().unwrap();
        let mut checked = Checked::new(dir.path(), table_bytes);
        for step in steps {
            match step {
                Step::Write(changes) => checked.write(changes),
                Step::Abort(changes) => {
                    let mut transaction = checked.store.begin();
                    for ((group, number), value) in changes {
                        transaction.write(group, &key(number), value).unwrap();
                    }
                    checked.check_all();
                }
                Step::Clear(group) => {
                    let mut transaction = checked.store.begin();
                    transaction.clear(group);
                    transaction.commit().unwrap();
                    checked.groups.insert(group, Rows::new());
                }
                Step::Get(group, number) => {
                    let expected = checked.groups.entry(group).or_default().get(&key(number));
                    prop_assert_eq!(checked.store.get(group, &key(number)).unwrap(), expected.cloned());
                }
                Step::Scan { group, start, length, rows_max, is_reverse } => {
                    let (start, end) = (key(start), key(start + length));
                    let rows = checked.groups.entry(group).or_default().range(start.clone()..end.clone());
                    let mut expected: Vec<_> = rows.map(|(key, value)| (key.clone(), value.clone())).collect();
                    if is_reverse {
                        expected.reverse();
                    }
                    expected.truncate(rows_max);
                    let direction = if is_reverse { Direction::Reverse } else { Direction::Forward };
                    let scan = Scan { start: &start, end: Some(&end), direction, rows_max, ..Scan::ALL };
                    prop_assert_eq!(checked.store.scan(group, scan).unwrap(), expected);
                }
                Step::Compact(steps, hours) => {
                    for _ in 0..steps {
                        checked.store.compact(SystemTime::now() + HOUR * hours).unwrap();
                    }
                    checked.check_all();
                }
                Step::Reopen => {
                    let Checked { store, groups } = checked;
                    drop(store);
                    checked = Checked { store: try_open(dir.path(), table_bytes).unwrap(), groups };
                }
            }
        }
        checked.settle(30 * HOUR);
        checked.check_all();
        let file_bytes: u64 = tables(dir.path()).iter().map(|table| table.metadata().unwrap().len()).sum();
        prop_assert_eq!(checked.store.stats().disk_bytes, file_bytes, "no file has leaked");
        prop_assert_eq!((checked.store.damaged_groups(), checked.store.stats().damaged_tables), (vec![], 0));
    }
}

fn fill(groups: u64, keys: impl Iterator<Item = u16> + Clone, value: Option<Bytes>) -> Changes {
    let keys = (0..groups).flat_map(|group| keys.clone().map(move |number| (group, number)));
    keys.map(|key| (key, value.clone())).collect()
}

#[test]
fn overwritten_and_deleted_rows_free_their_space() {
    let dir = tempfile::tempdir().unwrap();
    let mut checked = Checked::new(dir.path(), 1 << 20);
    let value = Bytes::from(vec![7; 195]);
    for (step, value) in
        [(1, Some(value.clone())), (3, Some(value.clone())), (7, Some(value)), (2, None), (3, None)]
    {
        checked.write(fill(4, (0..8_000).step_by(step), value));
        checked.settle(Duration::from_secs(30));
        let row_bytes = 200 * checked.groups.values().map(Rows::len).sum::<usize>() as u64;
        let disk_bytes = checked.store.stats().disk_bytes;
        assert!(
            disk_bytes < row_bytes * 3 / 2,
            "{disk_bytes} bytes for {row_bytes}, with every {step}. row changed"
        );
    }
}

#[test]
fn deleted_row_leaves_the_disk_within_a_day() {
    let dir = tempfile::tempdir().unwrap();
    let mut checked = Checked::new(dir.path(), 32 << 20);
    let mut changes = fill(8, 0..1_000, Some(vec![7; 100].into()));
    changes.insert((3, 500), Some("the secret".into()));
    checked.write(changes);
    checked.write([((3, 500), None)].into());
    let is_on_disk = || {
        let mut files = tables(dir.path()).into_iter().map(|table| fs::read(table).unwrap());
        files.any(|bytes| bytes.windows(10).any(|window| window == b"the secret"))
    };
    checked.settle(Duration::ZERO);
    assert!(is_on_disk(), "one row does not justify a merge at once");
    checked.settle(22 * HOUR);
    assert!(!is_on_disk());
}

#[test]
fn readers_never_see_an_older_value() {
    let dir = tempfile::tempdir().unwrap();
    let store = try_open(dir.path(), 4_000).unwrap();
    let (committed, is_done) = (AtomicU64::new(0), AtomicBool::new(false));
    let version = |value: &[u8]| u64::from_be_bytes(value.try_into().unwrap());
    std::thread::scope(|scope| {
        let until_done = |work: fn(&StateStore, u64)| {
            let (store, committed, is_done) = (&store, &committed, &is_done);
            scope.spawn(move || {
                while !is_done.load(Ordering::SeqCst) {
                    work(store, committed.load(Ordering::SeqCst));
                    std::thread::yield_now();
                }
            })
        };
        until_done(|store, _| assert!(store.compact(SystemTime::now()).is_ok()));
        until_done(|store, committed| {
            for number in 0..50 {
                let value = store.get(1, &key(number)).unwrap();
                assert!(
                    value.map_or(0, |value| u64::from_be_bytes(value[..].try_into().unwrap())) >= committed
                );
            }
        });
        for round in 1..=100_u64 {
            let mut transaction = store.begin();
            for number in 0..50 {
                transaction.write(1, &key(number), Some(round.to_be_bytes().to_vec().into())).unwrap();
            }
            transaction.commit().unwrap();
            committed.store(round, Ordering::SeqCst);
        }
        is_done.store(true, Ordering::SeqCst);
    });
    assert_eq!(version(&store.get(1, &key(7)).unwrap().unwrap()), 100);
}

#[test]
fn unsorted_rows_are_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let mut transaction = try_open(dir.path(), 4_000).unwrap().begin();
    transaction.write(2, b"a", Some("1".into())).unwrap();
    assert!(matches!(transaction.write(1, b"b", Some("2".into())), Err(DbError::Unsorted)));
}

#[test]
fn small_state_does_not_fill_cache_with_deleted_tables() {
    let dir = tempfile::tempdir().unwrap();
    let space = DiskSpace::open(dir.path(), SpaceWatermarks { low_bytes: 0, high_bytes: 0 }).unwrap();
    let store = StateStore::open(dir.path(), &space, StoreOptions::default()).unwrap();
    let mut checked = Checked { store, groups: BTreeMap::new() };
    // The state has 300 KB, and the rounds read 18 MB from different tables.
    for round in 0..60 {
        checked.write((0..KEYS).map(|number| ((0, number), Some(vec![round; 1_000].into()))).collect());
        checked.check_all();
        checked.settle(Duration::ZERO);
    }
    let cache_bytes = checked.store.stats().cache_bytes;
    assert!(cache_bytes < 9_000_000, "{cache_bytes}");
}

#[test]
fn cleared_groups_do_not_fill_row_cache() {
    let dir = tempfile::tempdir().unwrap();
    let space = DiskSpace::open(dir.path(), SpaceWatermarks { low_bytes: 0, high_bytes: 0 }).unwrap();
    let store = StateStore::open(dir.path(), &space, StoreOptions::default()).unwrap();
    let mut checked = Checked { store, groups: BTreeMap::new() };
    // Each round caches 50 KB of absent keys, and reads almost no blocks.
    for _ in 0..60 {
        checked.write(Changes::from([((0, 0), Some("1".into()))]));
        checked.check_all();
        let mut transaction = checked.store.begin();
        transaction.clear(0);
        transaction.commit().unwrap();
        checked.groups.clear();
    }
    let cache_bytes = checked.store.stats().cache_bytes;
    assert!(cache_bytes < 500_000, "{cache_bytes}");
}
