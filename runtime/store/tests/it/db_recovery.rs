//! Tests of databases with grouped rows: only the damaged groups are lost, and space is reclaimed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use proptest::prelude::*;
use shardloom_store::db::{RecoveredDb, RecoveryOptions};
use shardloom_store::{Batch, Db, DiskSpace, SpaceWatermarks};

use crate::fixtures::silence_sled;

const TABLE: &str = "shards";
/// The name of sled's data file.
const FILE: &str = "db";

/// A database's rows, by group.
type RowsByGroup = BTreeMap<u8, BTreeMap<Bytes, Bytes>>;

fn space(dir: &Path) -> DiskSpace {
    DiskSpace::open(dir, SpaceWatermarks { low_bytes: 0, high_bytes: 0 }).unwrap()
}

fn open(dir: &Path, checkpoints: u64) -> RecoveredDb {
    let space = space(dir.parent().unwrap());
    Db::open_with_recovery(
        dir,
        "state",
        &RecoveryOptions { table: TABLE, group_bytes: 1, checkpoints, space: &space },
    )
    .unwrap()
}

fn read_all(db: &Db) -> RowsByGroup {
    let mut groups = RowsByGroup::new();
    for (key, value) in db.table(TABLE).unwrap().scan_from(b"", usize::MAX).unwrap() {
        groups.entry(key[0]).or_default().insert(key, value);
    }
    groups
}

fn damaged(recovered_db: &RecoveredDb) -> BTreeSet<u8> {
    recovered_db.damaged.iter().map(|group| group[0]).collect()
}

fn key(group: u8, number: u32) -> Vec<u8> {
    [&[group][..], format!("key {number:06}").as_bytes()].concat()
}

/// Writes rows to eight groups in several rounds, with a checkpoint after each.
fn fill(db: &Db, rows: u32, bytes: usize) -> u64 {
    let table = db.table(TABLE).unwrap();
    let mut checkpoints = 0;
    for round in 0..3_u32 {
        for group in 0..8 {
            let mut batch = Batch::default();
            (0..rows).for_each(|row| {
                batch.put(key(group, row * 7 % rows), vec![group ^ round as u8 ^ row as u8; bytes])
            });
            table.apply(batch).unwrap();
        }
        checkpoints = db.checkpoint().unwrap();
    }
    checkpoints
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let (entry, to) = (entry.unwrap(), to.to_owned());
        match entry.file_type().unwrap().is_dir() {
            true => copy(&entry.path(), &to.join(entry.file_name())),
            false => drop(fs::copy(entry.path(), to.join(entry.file_name())).unwrap()),
        }
    }
}

/// Returns the damaged directories that were moved aside.
fn damaged_copies(dir: &Path) -> Vec<PathBuf> {
    let siblings = fs::read_dir(dir.parent().unwrap()).unwrap().map(|entry| entry.unwrap().path());
    siblings.filter(|path| path.to_string_lossy().contains(".damaged-")).collect()
}

#[test]
fn bit_flip_damages_only_its_page() {
    let parent = tempfile::tempdir().unwrap();
    let original_dir = parent.path().join("home.db");
    let recovered_db = open(&original_dir, 0);
    let checkpoints = fill(&recovered_db.db, 60, 90);
    let written_rows = read_all(&recovered_db.db);
    drop(recovered_db);
    let original = fs::read(original_dir.join(FILE)).unwrap();
    let used: Vec<usize> = (0..original.len()).filter(|offset| original[*offset] != 0).collect();
    let (mut hit, mut harmless) = (0, 0);
    silence_sled();
    for case in 0..200_usize {
        // sled's layout differs between runs, and with it the number of cases that hit a live page.
        if case >= 20 && hit > 2 && harmless > 2 {
            break;
        }
        let dir = parent.path().join(format!("{case}.db"));
        copy(&original_dir, &dir);
        let mut bytes = original.clone();
        // Every other case hits the newest pages, most of which are live.
        let candidates = if case % 2 == 0 { &used[..] } else { &used[used.len() * 4 / 5..] };
        let offset = candidates[case * 104_729 % candidates.len()];
        bytes[offset] ^= 1 << (case % 8);
        fs::write(dir.join(FILE), &bytes).unwrap();
        let recovered_db = open(&dir, checkpoints);
        let damaged_groups = damaged(&recovered_db);
        // A page can span the end of one group and the start of the next.
        assert!(damaged_groups.len() <= 2, "byte {offset}: {damaged_groups:?}");
        let actual = read_all(&recovered_db.db);
        for (group, rows) in written_rows.iter().filter(|(group, _)| !damaged_groups.contains(group)) {
            assert_eq!(actual.get(group), Some(rows), "byte {offset}, group {group}");
        }
        if damaged_groups.is_empty() {
            harmless += 1
        } else {
            hit += 1
        }
        // The damage stays recorded until the group is emptied.
        drop(recovered_db);
        let reopened_db = open(&dir, checkpoints);
        assert_eq!(self::damaged(&reopened_db), damaged_groups, "byte {offset}, at the next start");
        for group in damaged_groups {
            let (table, mut batch) = (reopened_db.db.table(TABLE).unwrap(), Batch::default());
            let keys = table.keys(&[group][..]..&[group + 1][..], usize::MAX).unwrap();
            keys.into_iter().for_each(|key| batch.remove(key));
            batch.mark_group_empty(vec![group]);
            table.apply(batch).unwrap();
        }
        drop(reopened_db);
        let repaired_db = open(&dir, checkpoints);
        assert!(repaired_db.damaged.is_empty(), "byte {offset}");
        repaired_db.db.remove_damaged_copies().unwrap();
        assert!(damaged_copies(&dir).is_empty());
        drop(repaired_db);
        fs::remove_dir_all(&dir).unwrap();
    }
    println!("{hit} hit a group, {harmless} none");
    assert!(hit > 2 && harmless > 2);
}

#[test]
fn damaged_file_is_preserved() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("state.db");
    let recovered_db = open(&dir, 0);
    let checkpoints = fill(&recovered_db.db, 20, 500);
    drop(recovered_db);
    let mut bytes = fs::read(dir.join(FILE)).unwrap();
    let middle = bytes.iter().rposition(|byte| *byte != 0).unwrap() / 2;
    bytes[middle] ^= 4;
    fs::write(dir.join(FILE), &bytes).unwrap();
    drop(open(&dir, checkpoints));
    let copies = damaged_copies(&dir);
    assert_eq!(copies.len(), 1);
    assert!(fs::read(copies[0].join(FILE)).unwrap() == bytes, "the database must be unchanged");
}

#[test]
fn destroyed_database_opens_empty() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("state.db");
    drop(open(&dir, 0));
    for damage in 0..3 {
        match damage {
            0 => fs::write(dir.join(FILE), vec![0; 100_000]).unwrap(),
            1 => fs::write(dir.join(FILE), b"").unwrap(),
            _ => fs::remove_file(dir.join(FILE)).unwrap(),
        }
        let recovered_db = open(&dir, 7);
        assert!(recovered_db.damaged.is_empty() && read_all(&recovered_db.db).is_empty());
        recovered_db.db.table(TABLE).unwrap().put(b"a", b"1").unwrap();
        assert!(recovered_db.db.checkpoint().unwrap() > 7, "no count comes twice");
    }
}

#[test]
fn data_from_older_build_is_intact() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("state.db");
    let mut expected = RowsByGroup::new();
    for round in 0..3_u32 {
        // A build without group counters maintains only the summary.
        let older = Db::open(&dir, "state").unwrap();
        fill(&older, 10 + round, 50);
        expected.extend(read_all(&older));
        drop(older);
        let recovered_db = open(&dir, 0);
        assert!(recovered_db.damaged.is_empty(), "round {round}");
        assert_eq!(read_all(&recovered_db.db), expected);
        recovered_db.db.table(TABLE).unwrap().remove(&key(3, 4)).unwrap();
        expected.get_mut(&3).unwrap().remove(&key(3, 4)[..]);
        recovered_db.db.checkpoint().unwrap();
    }
}

#[test]
fn open_compacts_garbage() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("state.db");
    let recovered_db = open(&dir, 0);
    let table = recovered_db.db.table(TABLE).unwrap();
    for round in 0..2_u8 {
        for number in 0..2000 {
            table.put(&key(round, number), &vec![round ^ number as u8; 50 << 10]).unwrap();
        }
        (0..2000).for_each(|number| table.remove(&key(round, number)).unwrap());
        recovered_db.db.checkpoint().unwrap();
    }
    table.put(&key(1, 1), b"left").unwrap();
    let checkpoints = recovered_db.db.checkpoint().unwrap();
    let size_before = fs::metadata(dir.join(FILE)).unwrap().len();
    drop((recovered_db, table));
    let recovered_db = open(&dir, checkpoints);
    let size_after = fs::metadata(dir.join(FILE)).unwrap().len();
    println!("{size_before} bytes before, {size_after} after");
    assert!(size_after < 16 << 20, "{size_after} bytes are left of {size_before}");
    assert_eq!(recovered_db.db.checkpoints(), checkpoints);
    assert_eq!(read_all(&recovered_db.db)[&1].values().collect::<Vec<_>>(), ["left"]);
    assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 1, "no other files may remain");
}

#[derive(Clone, Debug)]
enum DbOp {
    Put(u8, u16, u16),
    Remove(u8, u16),
    Checkpoint,
}

fn db_op() -> impl Strategy<Value = DbOp> {
    prop_oneof![
        8 => (0u8..6, 0u16..300, 0u16..2000).prop_map(|(group, key, bytes)| DbOp::Put(group, key, bytes)),
        5 => (0u8..6, 0u16..300).prop_map(|(group, key)| DbOp::Remove(group, key)),
        1 => Just(DbOp::Checkpoint),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 6, max_shrink_iters: 100, ..ProptestConfig::default() })]

    #[test]
    fn rescue_finds_every_row(steps in prop::collection::vec(db_op(), 1..800)) {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("state.db");
        let opened = open(&dir, 0);
        let table = opened.db.table(TABLE).unwrap();
        let key = |group: u8, key: u16| [&[group][..], format!("a key {key}").as_bytes()].concat();
        for step in steps {
            match step {
                DbOp::Put(group, number, bytes) => {
                    table.put(&key(group, number), &vec![number as u8; usize::from(bytes)]).unwrap();
                }
                DbOp::Remove(group, number) => table.remove(&key(group, number)).unwrap(),
                DbOp::Checkpoint => drop(opened.db.checkpoint().unwrap()),
            }
        }
        let checkpoints = opened.db.checkpoint().unwrap();
        let written = read_all(&opened.db);
        drop((opened, table));
        // Corrupt the segment header. sled would skip the whole segment, so the rows are rescued first.
        let mut bytes = fs::read(dir.join(FILE)).unwrap();
        bytes[7] ^= 1;
        fs::write(dir.join(FILE), &bytes).unwrap();
        let opened = open(&dir, checkpoints);
        prop_assert!(opened.damaged.is_empty());
        prop_assert_eq!(read_all(&opened.db), written);
        prop_assert_eq!(damaged_copies(&dir).len(), 1);
    }
}
