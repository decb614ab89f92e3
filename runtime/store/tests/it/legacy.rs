//! Tests of reading the shard state of earlier releases: only the damaged groups are lost.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use proptest::prelude::*;
use shardloom_store::db::legacy::{LegacyState, remove_damaged_copies};
use shardloom_store::{Db, DiskSpace, SpaceWatermarks};

use crate::fixtures::silence_sled;

/// The name of sled's data file.
const FILE: &str = "db";

/// A database's rows, by group.
type RowsByGroup = BTreeMap<u64, BTreeMap<Vec<u8>, Vec<u8>>>;

fn open(dir: &Path, checkpoints: u64) -> LegacyState {
    let space = DiskSpace::open(dir.parent().unwrap(), SpaceWatermarks { low_bytes: 0, high_bytes: 0 });
    LegacyState::open(dir, checkpoints, &space.unwrap()).unwrap()
}

fn read_all(state: &LegacyState) -> RowsByGroup {
    let mut groups = RowsByGroup::new();
    let result = state.for_each_row(|group, key, value| {
        groups.entry(group).or_default().insert(key.to_vec(), value.to_vec());
        Ok(())
    });
    result.map(|()| groups).unwrap()
}

fn damaged(state: &LegacyState) -> BTreeSet<u64> {
    state.damaged_groups().into_iter().collect()
}

fn key(group: u64, number: u32) -> Vec<u8> {
    [&group.to_be_bytes()[..], format!("key {number:06}").as_bytes()].concat()
}

/// Writes the counters of all groups, as releases from format level 4 on did.
fn write_counters(db: &Db) {
    let mut counters: BTreeMap<Vec<u8>, [u64; 2]> = BTreeMap::new();
    for (key, value) in db.table("shards").unwrap().scan_from(b"", usize::MAX).unwrap() {
        let full_key = [b"shards\0", &key[..]].concat();
        let crc = crc32fast::hash(&[&(full_key.len() as u64).to_le_bytes(), &full_key[..], &value].concat());
        let [entries, sum] = counters.entry(key[..8].to_vec()).or_default();
        (*entries, *sum) = (*entries + 1, *sum + u64::from(crc));
    }
    for (group, counters) in counters {
        db.table("tallies").unwrap().put(&group, counters.map(u64::to_le_bytes).as_flattened()).unwrap();
    }
}

/// Writes rows to eight groups in several rounds. Returns the checkpoint count.
fn fill(dir: &Path, rows: u32, bytes: usize, has_counters: bool) -> u64 {
    let db = Db::open(dir, "state").unwrap();
    let table = db.table("shards").unwrap();
    for round in 0..3_u8 {
        for (group, row) in (0..8).flat_map(|group| (0..rows).map(move |row| (group, row))) {
            table.put(&key(group, row * 7 % rows), &vec![group as u8 ^ round ^ row as u8; bytes]).unwrap();
        }
        if has_counters {
            write_counters(&db);
        }
        db.checkpoint().unwrap();
    }
    db.checkpoints()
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
    let checkpoints = fill(&original_dir, 60, 90, true);
    let written_rows = read_all(&open(&original_dir, checkpoints));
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
        let actual = read_all(&recovered_db);
        for (group, rows) in written_rows.iter().filter(|(group, _)| !damaged_groups.contains(group)) {
            assert_eq!(actual.get(group), Some(rows), "byte {offset}, group {group}");
        }
        if damaged_groups.is_empty() {
            harmless += 1
        } else {
            hit += 1
        }
        // An interrupted migration finds the same damage again.
        drop(recovered_db);
        assert_eq!(damaged(&open(&dir, checkpoints)), damaged_groups, "byte {offset}, at the next start");
        remove_damaged_copies(&dir).unwrap();
        assert!(damaged_copies(&dir).is_empty());
        fs::remove_dir_all(&dir).unwrap();
    }
    println!("{hit} hit a group, {harmless} none");
    assert!(hit > 2 && harmless > 2);
}

#[test]
fn damaged_file_is_preserved() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("state.db");
    let checkpoints = fill(&dir, 20, 500, true);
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
    fill(&dir, 1, 1, true);
    for damage in 0..3 {
        match damage {
            0 => fs::write(dir.join(FILE), vec![0; 100_000]).unwrap(),
            1 => fs::write(dir.join(FILE), b"").unwrap(),
            _ => fs::remove_file(dir.join(FILE)).unwrap(),
        }
        let recovered_db = open(&dir, 7);
        assert!(damaged(&recovered_db).is_empty() && read_all(&recovered_db).is_empty());
    }
}

#[test]
fn missing_or_stale_counters_are_harmless() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("state.db");
    for (rows, has_counters) in [(10, false), (11, true), (12, false)] {
        let checkpoints = fill(&dir, rows, 50, has_counters);
        let state = open(&dir, checkpoints);
        assert!(damaged(&state).is_empty(), "{rows} rows");
        assert_eq!(read_all(&state).values().map(BTreeMap::len).collect::<Vec<_>>(), [rows as usize; 8]);
    }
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
        let db = Db::open(&dir, "state").unwrap();
        let table = db.table("shards").unwrap();
        let key = |group: u8, number: u16| key(group.into(), number.into());
        for step in steps {
            match step {
                DbOp::Put(group, number, bytes) => {
                    table.put(&key(group, number), &vec![number as u8; usize::from(bytes)]).unwrap();
                }
                DbOp::Remove(group, number) => table.remove(&key(group, number)).unwrap(),
                DbOp::Checkpoint => drop(db.checkpoint().unwrap()),
            }
        }
        let checkpoints = db.checkpoint().unwrap();
        drop((db, table));
        let written = read_all(&open(&dir, checkpoints));
        // Corrupt the segment header. sled would skip the whole segment, so the rows are rescued first.
        let mut bytes = fs::read(dir.join(FILE)).unwrap();
        bytes[7] ^= 1;
        fs::write(dir.join(FILE), &bytes).unwrap();
        let opened = open(&dir, checkpoints);
        prop_assert!(damaged(&opened).is_empty());
        prop_assert_eq!(read_all(&opened), written);
        prop_assert_eq!(damaged_copies(&dir).len(), 1);
    }
}
