//! Checks many logs against a simple model, across reopening, cleaning and crashes.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use bytes::Bytes;
use proptest::prelude::*;
use proptest::test_runner::TestRunner;
use shardloom_store::{LogId, Record, Wal, WalError};

use crate::fixtures::{DiskImage, WalContent, append, batches, content, open, segment_files, small_options};

/// An operation in a test case.
#[derive(Clone, Debug)]
enum WalOp {
    /// Submits records derived from (kind, log or slot, size), adjusted to be valid.
    Submit(Vec<(u8, u8, u16)>),
    /// Closes and reopens the log.
    Reopen,
    /// Opens a copy in which the deletions since the last start did not reach the disk.
    Undelete,
    /// Opens a copy that lacks the newest batches.
    Tear(u8),
}

fn steps() -> impl Strategy<Value = Vec<WalOp>> {
    let records = prop::collection::vec((0u8..16, 0u8..6, 0u16..3000), 1..5);
    let step = prop_oneof![
        60 => records.prop_map(WalOp::Submit),
        2 => Just(WalOp::Reopen),
        1 => Just(WalOp::Undelete),
        2 => (1u8..6).prop_map(WalOp::Tear),
    ];
    prop::collection::vec(step, 1..250)
}

/// Builds a record that is valid for the model, and applies it to the model.
fn next_record(model: &mut WalContent, kind: u8, key: u8, size: u16, count: u64) -> Record {
    let (log, slot) = (LogId(u64::from(key)), u64::from(key));
    let payload = Bytes::from([&count.to_le_bytes()[..], &vec![key; usize::from(size)]].concat());
    match (kind, model.logs.get_mut(&log.0)) {
        (0..=2, _) => {
            model.registers.insert(slot, payload.clone());
            Record::Set { slot, value: payload }
        }
        (3, _) => {
            model.registers.remove(&slot);
            Record::Clear { slot }
        }
        (4, _) => {
            model.logs.remove(&log.0);
            Record::Drop { log }
        }
        (5, Some((base, entries))) => {
            entries.truncate(entries.len() - entries.len().min(usize::from(size) % 4));
            Record::Truncate { log, from: *base + 1 + entries.len() as u64 }
        }
        (6..=7, Some((base, entries))) => {
            let purge_index = *base + u64::from(size) % (entries.len() as u64 + 3);
            let purged_count = (purge_index - *base).min(entries.len() as u64);
            entries.drain(..purged_count as usize);
            *base = purge_index;
            Record::Purge { log, upto: purge_index }
        }
        (_, Some((base, entries))) => {
            entries.push(payload.clone());
            append(log.0, *base + entries.len() as u64, payload)
        }
        (_, None) => {
            let index = u64::from(size) + 1;
            model.logs.insert(log.0, (index - 1, vec![payload.clone()]));
            append(log.0, index, payload)
        }
    }
}

fn read_back(dir: &Path, image: &DiskImage) -> Result<WalContent, WalError> {
    image.restore(dir);
    let (wal, _) = Wal::open(dir, small_options())?;
    content(&wal)
}

/// Captures a log that is closed or new, so that no cleaning is in progress. Hard links in `links` preserve
/// the final contents of the segments that are deleted later.
fn capture_start(dir: &Path, links: &Path) -> DiskImage {
    DiskImage(BTreeMap::new()).restore(links);
    for segment in segment_files(dir) {
        fs::hard_link(&segment, links.join(segment.file_name().unwrap())).unwrap();
    }
    DiskImage::capture(links)
}

/// Runs one case, and returns the number of segments deleted.
async fn run(steps: Vec<WalOp>) -> usize {
    let dir = tempfile::tempdir().unwrap();
    let (wal_dir, copy) = (dir.path().join("wal"), dir.path().join("copy"));
    let (mut wal, _) = open(&wal_dir);
    let (mut model, mut count, mut deleted_count) = (WalContent::default(), 0, 0);
    let links = dir.path().join("links");
    let mut start = capture_start(&wal_dir, &links);
    let mut states = vec![model.clone()];
    for step in steps {
        if let WalOp::Submit(specs) = step {
            let records = specs.into_iter().map(|(kind, key, size)| {
                count += 1;
                next_record(&mut model, kind, key, size, count)
            });
            let _ = wal.submit(records.collect()).await.unwrap();
            states.push(model.clone());
            continue;
        }
        assert_eq!(content(&wal).unwrap(), model, "before closing");
        wal.close().unwrap();
        drop(wal);
        let image = DiskImage::capture(&wal_dir);
        let removed_segments: Vec<_> =
            start.0.keys().filter(|name| !image.0.contains_key(*name)).cloned().collect();
        deleted_count += removed_segments.len();
        match step {
            WalOp::Undelete => {
                let mut undeleted_image = image.clone();
                for name in removed_segments {
                    undeleted_image.0.insert(name.clone(), fs::read(links.join(name)).unwrap());
                }
                assert_eq!(read_back(&copy, &undeleted_image).unwrap(), model, "undeleted");
            }
            // A batch cannot tear once a segment that it retired has been deleted.
            WalOp::Tear(newest) if removed_segments.is_empty() => {
                let mut torn = image.clone();
                let name = torn.0.keys().rfind(|name| name.ends_with(".wal")).unwrap().clone();
                let segment = torn.last_segment();
                let frames = batches(segment);
                // Tear no further back than the last start, because segments may have been deleted before it.
                let old_batch_count = start.0.get(&name).map_or(0, |segment| batches(segment).len());
                let keep = frames.len().saturating_sub(usize::from(newest)).max(old_batch_count);
                if let Some((cut, _)) = frames.get(keep) {
                    segment[*cut..].fill(0);
                }
                let actual = read_back(&copy, &torn).unwrap();
                assert!(states.contains(&actual), "a torn log must recover to an earlier state");
            }
            _ => {}
        }
        start = capture_start(&wal_dir, &links);
        wal = open(&wal_dir).0;
        assert_eq!(content(&wal).unwrap(), model, "after opening");
        states = vec![model.clone()];
    }
    wal.close().unwrap();
    drop(wal);
    assert_eq!(content(&open(&wal_dir).0).unwrap(), model, "at the end");
    deleted_count
}

#[test]
fn log_matches_model() {
    let config = ProptestConfig { cases: 40, failure_persistence: None, ..ProptestConfig::default() };
    let mut runner = TestRunner::new(config);
    let deleted_count = Cell::new(0);
    let result = runner.run(&steps(), |steps| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        deleted_count.set(deleted_count.get() + runtime.block_on(run(steps)));
        Ok(())
    });
    result.unwrap();
    assert!(
        deleted_count.get() > 20,
        "{} segments were deleted: the cases are too tame",
        deleted_count.get()
    );
}
