//! Tests of damaged files in the state store: no read returns a wrong result, and only the groups that have
//! lost rows are affected.

use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use shardloom_store::state::{Scan, StateStore};

use crate::fixtures::DiskImage;
use crate::state::{Checked, key, tables, try_open};

const TABLE_BYTES: u64 = 1 << 20;
const KEYS: u16 = 60;

/// Writes eight groups in two tables, the second of which overwrites and deletes rows of the first.
fn create(dir: &Path) -> Checked {
    let mut checked = Checked::new(dir, TABLE_BYTES);
    let keys =
        |step| (0..8).flat_map(move |group| (0..KEYS).step_by(step).map(move |number| (group, number)));
    checked.write(
        keys(1).map(|(group, number)| ((group, number), Some(vec![number as u8; 90].into()))).collect(),
    );
    let change = |(group, number)| {
        ((group, number), (number % 2 == 0).then(|| Bytes::from(format!("new {group} {number}"))))
    };
    checked.write(keys(5).map(change).collect());
    checked
}

fn scrub(store: &StateStore) {
    let mut scrub = store.scrub();
    while scrub.verify_next().unwrap().is_some() {}
}

#[test]
fn bit_flip_damages_at_most_one_group() {
    let (original, parent) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let Checked { store, groups } = create(original.path());
    drop(store);
    let image = DiskImage::capture(original.path());
    let files: Vec<&String> =
        image.0.keys().filter(|name| !image.0[*name].is_empty() && *name != "manifest.copy").collect();
    let mut losses = 0;
    for case in 0..300_usize {
        let (name, mut damaged_image) = (files[case % files.len()], image.clone());
        let bytes = damaged_image.0.get_mut(name).unwrap();
        // Every other case hits the end of the file, which has the index, the filter and the footer.
        let span = if case % 2 == 0 { bytes.len() } else { bytes.len().min(2_500) };
        let offset = bytes.len() - 1 - case * 7_919 % span;
        bytes[offset] ^= 1 << (case % 8);
        let dir = parent.path().join("state");
        damaged_image.restore(&dir);
        let store = try_open(&dir, TABLE_BYTES).unwrap();
        if case % 4 < 2 {
            scrub(&store);
        }
        let mut failed_groups = Vec::new();
        for (group, rows) in &groups {
            let values: Result<Vec<_>, _> = (0..KEYS).map(|number| store.get(*group, &key(number))).collect();
            let expected = Vec::from_iter((0..KEYS).map(|number| rows.get(&key(number)).cloned()));
            assert!(values.as_ref().map_or_else(|error| error.is_damaged(), |values| *values == expected));
            match store.scan(*group, Scan::ALL) {
                Ok(found) => assert_eq!(found, Vec::from_iter(rows.clone()), "byte {offset} of {name}"),
                Err(_) => failed_groups.push(*group),
            }
        }
        scrub(&store);
        assert!(failed_groups.len() <= 1, "byte {offset} of {name}: {failed_groups:?}");
        assert_eq!(
            store.stats().damaged_tables,
            u64::from(name.ends_with(".table")),
            "byte {offset} of {name}"
        );
        drop(store);
        assert_eq!(try_open(&dir, TABLE_BYTES).unwrap().damaged_groups(), failed_groups, "after a restart");
        losses += failed_groups.len();
    }
    assert!((30..200).contains(&losses), "{losses} cases have lost rows");
}

#[test]
fn missing_or_truncated_table_damages_the_groups_in_the_lost_part() {
    for (quarters, intact_groups) in [(None, 0), (Some(0), 0), (Some(2), 4)] {
        let dir = tempfile::tempdir().unwrap();
        drop(create(dir.path()));
        let table = tables(dir.path()).into_iter().min().unwrap();
        let bytes = fs::read(&table).unwrap();
        match quarters {
            Some(quarters) => fs::write(&table, &bytes[..bytes.len() * quarters / 4]).unwrap(),
            None => fs::remove_file(&table).unwrap(),
        }
        let store = try_open(dir.path(), TABLE_BYTES).unwrap();
        scrub(&store);
        assert_eq!(store.damaged_groups(), Vec::from_iter(intact_groups..8));
        assert_eq!(table.exists(), quarters.is_some());

        let mut transaction = store.begin();
        (intact_groups..7).for_each(|group| transaction.clear(group));
        transaction.commit().unwrap();
        let mut transaction = store.begin();
        transaction.set_damaged(7, false);
        transaction.commit().unwrap();
        assert_eq!(table.with_extension("damaged").exists(), quarters.is_some());
        assert_eq!(store.scan(6, Scan::ALL).unwrap(), []);
        assert_eq!(store.get(7, &key(10)).unwrap().unwrap(), "new 7 10", "the other table is intact");
        store.remove_leftover_files().unwrap();
        assert!(!table.with_extension("damaged").exists());
    }
}

/// Starts the store with each of its earlier manifests, and then puts the newest one back.
#[test]
fn older_manifest_loses_no_table() {
    let dir = tempfile::tempdir().unwrap();
    let (mut checked, manifest) = (create(dir.path()), dir.path().join("manifest"));
    let mut older_manifests = Vec::new();
    for round in 0..6 {
        older_manifests.push(fs::read(&manifest).unwrap());
        checked.write((0..8).map(|group| ((group, 1), Some(vec![round; 90].into()))).collect());
        while checked.store.compact(SystemTime::now()).unwrap() {}
    }
    let Checked { store, groups } = checked;
    drop(store);
    let (newest_manifest, mut incomplete_count) = (fs::read(&manifest).unwrap(), 0);
    for older_manifest in older_manifests {
        fs::write(&manifest, older_manifest).unwrap();
        let store = try_open(dir.path(), TABLE_BYTES).unwrap();
        scrub(&store);
        // Without a missing table, only the caller can tell that rows are missing.
        if !store.damaged_groups().is_empty() {
            store.remove_leftover_files().unwrap();
            incomplete_count += 1;
        }
    }
    assert!(incomplete_count > 0, "no merge has deleted a table");

    fs::write(&manifest, newest_manifest).unwrap();
    let crash_leftover = dir.path().join("9999.table");
    fs::write(&crash_leftover, "the start of a table").unwrap();
    let store = try_open(dir.path(), TABLE_BYTES).unwrap();
    store.remove_leftover_files().unwrap();
    assert!(!crash_leftover.exists());
    for (group, rows) in groups {
        assert_eq!(store.scan(group, Scan::ALL).unwrap(), Vec::from_iter(rows));
    }
}

/// Damages every subset of the tables in each way, runs the store, and then restores the files one by one.
#[test]
fn restored_tables_restore_their_groups() {
    for (subset, eighths) in (1..4).flat_map(|subset| [None, Some(0), Some(1)].map(|kept| (subset, kept))) {
        let dir = tempfile::tempdir().unwrap();
        let Checked { store, groups } = create(dir.path());
        drop(store);
        let files = tables(dir.path()).into_iter().enumerate().filter(|(index, _)| subset >> index & 1 == 1);
        let files = Vec::from_iter(files.map(|(_, path)| (fs::read(&path).unwrap(), path)));
        for (bytes, path) in &files {
            match eighths {
                Some(eighths) => fs::write(path, &bytes[..bytes.len() * eighths / 8]).unwrap(),
                None => fs::remove_file(path).unwrap(),
            }
        }
        for (bytes, path) in &files {
            let store = try_open(dir.path(), TABLE_BYTES).unwrap();
            scrub(&store);
            let next_week = SystemTime::now() + Duration::from_secs(7 * 86_400);
            for _ in 0..10 {
                store.compact(next_week).unwrap();
            }
            assert!(store.damaged_groups().contains(&7), "{subset} {eighths:?}");
            drop(store);
            fs::write(path, bytes).unwrap();
        }
        let store = try_open(dir.path(), TABLE_BYTES).unwrap();
        for (group, rows) in groups {
            assert_eq!(store.scan(group, Scan::ALL).unwrap(), Vec::from_iter(rows), "{subset} {eighths:?}");
        }
    }
}

#[test]
fn lost_manifest_deletes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    drop(create(dir.path()));
    fs::remove_file(dir.path().join("manifest.copy")).unwrap();
    fs::write(dir.path().join("manifest"), "garbage").unwrap();
    assert!(try_open(dir.path(), TABLE_BYTES).unwrap_err().is_damaged());
    fs::remove_file(dir.path().join("manifest")).unwrap();
    assert!(try_open(dir.path(), TABLE_BYTES).unwrap_err().is_damaged());
    assert_eq!(tables(dir.path()).len(), 2);
}

#[test]
fn either_manifest_file_restores_the_other() {
    let dir = tempfile::tempdir().unwrap();
    let Checked { store, groups } = create(dir.path());
    drop(store);
    let intact = fs::read(dir.path().join("manifest")).unwrap();
    for contents in [None, Some(&[][..]), Some(&intact[..intact.len() - 1]), Some(&vec![0; intact.len()][..])]
    {
        for path in ["manifest", "manifest.copy"].map(|name| dir.path().join(name)) {
            contents.map_or_else(|| fs::remove_file(&path), |bytes| fs::write(&path, bytes)).unwrap();
            let store = try_open(dir.path(), TABLE_BYTES).unwrap();
            for (group, rows) in &groups {
                assert_eq!(store.scan(*group, Scan::ALL).unwrap(), Vec::from_iter(rows.clone()));
            }
            assert_eq!(fs::read(&path).unwrap(), intact);
        }
    }
}

#[test]
fn scrub_reads_cached_tables_from_the_disk() {
    let disk_reads = || {
        let counters = fs::read_to_string("/proc/thread-self/io").unwrap_or_default();
        counters.lines().find_map(|line| line.strip_prefix("read_bytes: ")?.parse::<u64>().ok()).unwrap_or(0)
    };
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let store = create(dir.path()).store;
    let start = disk_reads();
    for table in tables(dir.path()) {
        rustix::fs::fadvise(fs::File::open(&table).unwrap(), 0, None, rustix::fs::Advice::DontNeed).unwrap();
        fs::read(table).unwrap();
    }
    let cached = disk_reads();
    if cached == start {
        return eprintln!("skipped: this file system does not count disk reads");
    }
    scrub(&store);
    assert!(disk_reads() - cached >= store.stats().disk_bytes);
}
