//! Tests of tables over sled: checkpointed data persists, and damage is reported.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use shardloom_store::db::VALUE_BYTES_MAX;
use shardloom_store::{Db, DbError, DiskSpace, SpaceWatermarks, Table};

use crate::fixtures::{DiskImage, silence_sled};

fn open(dir: &Path) -> (Db, Table) {
    let db = Db::open(dir, "raft").unwrap();
    let table = db.table("state").unwrap();
    (db, table)
}

fn read_all(table: &Table) -> Vec<(Bytes, Bytes)> {
    table.scan_from(b"", usize::MAX).unwrap()
}

#[test]
fn checkpointed_values_survive_reopen() {
    let dir = tempfile::tempdir().unwrap();
    let (db, table) = open(&dir.path().join("raft.db"));
    table.put(b"b", b"two").unwrap();
    table.put(b"a", b"one").unwrap();
    table.put(b"c", b"three").unwrap();
    table.remove(b"c").unwrap();
    db.table("state2").unwrap().put(b"a", b"other").unwrap();
    assert_eq!(db.checkpoints(), 1);
    assert_eq!(db.checkpoint().unwrap(), 2);
    drop((db, table));
    let (db, table) = open(&dir.path().join("raft.db"));
    assert_eq!(db.checkpoints(), 2);
    assert_eq!(read_all(&table), [("a".into(), "one".into()), ("b".into(), "two".into())]);
    assert_eq!(table.get(b"a").unwrap(), Some("one".into()));
    assert_eq!(table.get(b"c").unwrap(), None);
    assert_eq!(table.scan_from(b"", 1).unwrap().len(), 1);
    assert_eq!(read_all(&db.table("state2").unwrap()), [("a".into(), "other".into())]);
}

#[test]
fn oversized_value_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let (_db, table) = open(&dir.path().join("raft.db"));
    table.put(b"key", b"1").unwrap();
    assert!(matches!(table.put(b"key", &[0; 61 << 10]), Err(DbError::TooLarge { .. })));
    assert_eq!(read_all(&table), [("key".into(), "1".into())]);
}

#[test]
fn large_value_round_trip() {
    let dir = tempfile::tempdir().unwrap();
    let (db, table) = open(&dir.path().join("raft.db"));
    let snapshot: Vec<u8> = (0..500_000u32).map(|byte| ((byte * 7) >> 3) as u8).collect();
    table.put_large(b"snapshot", &snapshot).unwrap();
    table.put_large(b"snap", b"").unwrap();
    assert!(read_all(&table).is_empty());
    db.checkpoint().unwrap();
    drop((db, table));
    let (_db, table) = open(&dir.path().join("raft.db"));
    assert_eq!(table.get_large(b"snapshot").unwrap(), Some(snapshot.into()));
    assert_eq!(table.get_large(b"snap").unwrap(), Some(Bytes::new()));
    assert_eq!(table.get_large(b"none").unwrap(), None);
    table.put_large(b"snapshot", b"shorter").unwrap();
    assert_eq!(table.get_large(b"snapshot").unwrap(), Some("shorter".into()));
    table.remove_large(b"snapshot").unwrap();
    assert_eq!(table.get_large(b"snapshot").unwrap(), None);
}

#[test]
fn wrong_names_are_rejected() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(&dir.path().join("raft.db")));
    let rejection = Db::open(&dir.path().join("raft.db"), "gossip").unwrap_err();
    assert!(matches!(rejection, DbError::WrongDatabase { .. }), "{rejection}");
    let (db, _) = open(&dir.path().join("raft.db"));
    assert!(matches!(db.table("a\0b"), Err(DbError::TableName(_))));
}

#[test]
fn interrupted_creation_starts_over() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("raft.db.new")).unwrap();
    fs::write(dir.path().join("raft.db.new").join("db"), "half").unwrap();
    let (db, _) = open(&dir.path().join("raft.db"));
    assert_eq!(db.checkpoints(), 1);
    assert!(!dir.path().join("raft.db.new").exists());
}

#[test]
fn open_removes_unfinished_snapshots() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("raft.db");
    let (db, _) = open(&path);
    db.checkpoint().unwrap();
    let checkpoints = db.checkpoints();
    drop(db);
    // sled would mistake this for its newest snapshot.
    let unfinished_snapshot = path.join("snap.000000000FFFFFFF.generating");
    fs::write(&unfinished_snapshot, "half").unwrap();
    assert_eq!(open(&path).0.checkpoints(), checkpoints);
    assert!(!unfinished_snapshot.exists());
}

/// Returns the files of a database directory. Skips subdirectories, because the values are too small to be
/// stored there.
fn image(dir: &Path) -> DiskImage {
    let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap());
    let files = entries.filter(|entry| entry.file_type().unwrap().is_file());
    DiskImage(
        files.map(|file| (file.file_name().into_string().unwrap(), fs::read(file.path()).unwrap())).collect(),
    )
}

#[test]
fn bit_flips_are_repaired() {
    let dir = tempfile::tempdir().unwrap();
    let (original_dir, copy) = (dir.path().join("home"), dir.path().join("copy"));
    let (db, table) = open(&original_dir);
    for number in 0..200u32 {
        table.put(format!("key {number}").as_bytes(), &[number as u8; 150]).unwrap();
        if number % 50 == 0 {
            db.checkpoint().unwrap();
        }
    }
    let checkpoints = db.checkpoint().unwrap();
    let expected = read_all(&table);
    drop((db, table));
    let intact_image = image(&original_dir);
    let used: Vec<_> = intact_image
        .0
        .iter()
        .flat_map(|(name, bytes)| {
            (0..bytes.len())
                .filter(|offset| bytes[*offset] != 0)
                .map(|offset| (name.clone(), offset))
                .collect::<Vec<_>>()
        })
        .collect();
    intact_image.restore(&copy);
    assert_eq!(read_all(&open(&copy).1), expected, "the copy must be valid before it is corrupted");

    let started = Instant::now();
    silence_sled();
    for case in 0..200usize {
        let (name, offset) = &used[case * 7919 % used.len()];
        let mut corrupt_image = intact_image.clone();
        corrupt_image.0.get_mut(name).unwrap()[*offset] ^= 1 << (case % 8);
        corrupt_image.restore(&copy);
        let (db, table) = open(&copy);
        assert_eq!(
            (db.checkpoints(), &read_all(&table)),
            (checkpoints, &expected),
            "byte {offset} of {name}"
        );
        assert!(started.elapsed() < Duration::from_secs(120), "case {case}: byte {offset} of {name}");
    }
}

#[test]
fn truncation_is_repaired_or_reported() {
    let dir = tempfile::tempdir().unwrap();
    let (original_dir, copy) = (dir.path().join("home"), dir.path().join("copy"));
    let (db, table) = open(&original_dir);
    for number in 0..100u32 {
        table.put(&number.to_be_bytes(), &[1; 200]).unwrap();
    }
    let checkpoints = db.checkpoint().unwrap();
    drop((db, table));
    for parts in 0..8 {
        let mut truncated_image = image(&original_dir);
        let file = truncated_image.0.get_mut("db").unwrap();
        file.truncate(file.len() * parts / 8);
        truncated_image.restore(&copy);
        assert_eq!(read_all(&open(&copy).1).len(), 100, "{parts}/8");

        truncated_image.0.remove("copy");
        truncated_image.restore(&copy);
        if let Ok(db) = Db::open(&copy, "raft") {
            assert!(
                db.checkpoints() < checkpoints || read_all(&db.table("state").unwrap()).len() == 100,
                "{parts}/8"
            );
        }
    }
}

#[test]
fn database_reopens_immediately_after_drop() {
    // Use many threads, so that sled's background work is delayed.
    std::thread::scope(|scope| {
        for _ in 0..16 {
            scope.spawn(|| {
                for _ in 0..20 {
                    // Removed after each round, because sled allocates a whole segment at once.
                    let parent = tempfile::tempdir().unwrap();
                    let dir = parent.path().join("raft.db");
                    (0..3).for_each(|_| drop(Db::open(&dir, "raft").unwrap()));
                }
            });
        }
    });
}

#[test]
fn space_is_preallocated_only_when_needed() {
    const RESERVE_BYTES: u64 = 8 << 20;
    let dir = tempfile::tempdir().unwrap();
    let space = DiskSpace::open(dir.path(), SpaceWatermarks::default()).unwrap();
    let (db, table) = open(&dir.path().join("raft.db"));
    let file = dir.path().join("raft.db/db");
    let preallocated_bytes = || {
        let metadata = fs::metadata(&file).unwrap();
        (metadata.blocks() * 512).saturating_sub(metadata.len())
    };
    db.reserve_space(&space, RESERVE_BYTES).unwrap();
    let (reserved_bytes, end) = (preallocated_bytes(), fs::metadata(&file).unwrap().len());
    assert!(reserved_bytes >= RESERVE_BYTES, "{reserved_bytes}");
    db.reserve_space(&space, RESERVE_BYTES).unwrap();
    assert_eq!(preallocated_bytes(), reserved_bytes);
    // Once the space is used up, more is preallocated.
    let mut key = 0_u32;
    while fs::metadata(&file).unwrap().len() < end + 2 * RESERVE_BYTES {
        table.put(&key.to_be_bytes(), &[key as u8; 4000]).unwrap();
        key += 1;
        if key.is_multiple_of(500) {
            db.checkpoint().unwrap();
        }
    }
    db.reserve_space(&space, RESERVE_BYTES).unwrap();
    assert!(preallocated_bytes() >= RESERVE_BYTES);
    assert!(db.reserve_space(&space, space.report().free_bytes).unwrap_err().is_no_space());
}

/// Counts sled's blob files, which a checkpoint does not sync and for which no space is preallocated.
fn blob_count(dir: &Path) -> usize {
    fs::read_dir(dir.join("blobs")).unwrap().count()
}

#[test]
fn largest_rows_create_no_blob_files() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("state.db");
    let (db, table) = open(&path);
    let key = |number: u32| [&number.to_be_bytes()[..], &[7; 2 << 10]].concat();
    for round in 0..3 {
        for number in 0..200 {
            table.put(&key(number * 7 % 200), &vec![round; VALUE_BYTES_MAX]).unwrap();
        }
        assert_eq!(blob_count(&path), 0, "round {round}");
        db.checkpoint().unwrap();
        // Pages with few values left are merged with their neighbours.
        (0..200).filter(|number| number % 8 != 0).for_each(|number| table.remove(&key(number)).unwrap());
    }
    // Inner pages have hundreds of keys.
    (0..2000).for_each(|number| table.put(&key(number), b"").unwrap());
    table.put_large(b"snapshot", &vec![1; 4 << 20]).unwrap();
    db.checkpoint().unwrap();
    assert_eq!(blob_count(&path), 0);
}

#[test]
fn small_segments_are_migrated() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("state.db");
    let (db, table) = open(&path);
    (0..100_u32).for_each(|key| table.put(&key.to_be_bytes(), &[key as u8; 40 << 10]).unwrap());
    let (checkpoints, expected) = (db.checkpoint().unwrap(), read_all(&table));
    drop((db, table));

    // Create the database as early builds did.
    let small = dir.path().join("small.db");
    let copy = sled::Config::new().path(&small).segment_size(512 << 10).open().unwrap();
    // sled releases its lock a moment after its last handle is dropped.
    let deadline = Instant::now() + Duration::from_secs(30);
    let source_db = loop {
        match sled::Config::new().path(&path).segment_size(8 << 20).open() {
            Err(_) if Instant::now() < deadline => std::thread::sleep(Duration::from_millis(5)),
            result => break result.unwrap(),
        }
    };
    source_db.iter().map(Result::unwrap).for_each(|(key, value)| drop(copy.insert(key, value).unwrap()));
    copy.flush().unwrap();
    drop((source_db, copy));
    assert_ne!(blob_count(&small), 0, "such values were in files of their own");

    for _ in 0..2 {
        // Simulate a crash during the copy.
        fs::create_dir(dir.path().join("small.db.new")).unwrap();
        let (db, table) = open(&small);
        assert_eq!((db.checkpoints(), read_all(&table)), (checkpoints, expected.clone()));
        assert_eq!(blob_count(&small), 0);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2, "the old database must be removed");
    }
}
