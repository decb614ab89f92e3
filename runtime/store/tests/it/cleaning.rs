//! Tests that old segments are freed without losing live records.

use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use shardloom_store::{LogId, Record, Wal};

use crate::fixtures::{DiskImage, append, content, open, segment_files, set};

/// Waits until the log takes at most `segments` files.
async fn wait_for_segments(wal: &Wal, dir: &Path, segments: usize) {
    let deadline = Instant::now() + Duration::from_secs(20);
    let mut progress = wal.progress();
    loop {
        let actual = segment_files(dir).len();
        if actual <= segments {
            return;
        }
        assert!(Instant::now() < deadline, "{actual} segments: {:?}", wal.stats());
        let _ = tokio::time::timeout(Duration::from_millis(5), progress.changed()).await;
    }
}

/// Appends to a log and purges behind the appends, so that segments are created and deleted.
async fn churn(wal: &Wal, log: u64, entries: u64) {
    let start = wal.last_index(LogId(log)).unwrap_or(0);
    for index in start + 1..=start + entries {
        wal.submit(vec![append(log, index, vec![index as u8; 3000])]).await.unwrap();
        if index % 10 == 0 {
            wal.submit(vec![Record::Purge { log: LogId(log), upto: index - 5 }]).await.unwrap();
        }
    }
    wal.submit(vec![]).await.unwrap().durable().await.unwrap();
}

#[tokio::test]
async fn purged_segments_are_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let (wal, _) = open(dir.path());
    churn(&wal, 20, 500).await;
    wait_for_segments(&wal, dir.path(), 5).await;
    let expected = content(&wal).unwrap();
    wal.close().unwrap();
    assert_eq!(content(&open(dir.path()).0).unwrap(), expected);
}

#[tokio::test]
async fn churn_relocates_idle_logs_and_registers() {
    let dir = tempfile::tempdir().unwrap();
    let (wal, _) = open(dir.path());
    let slow: Vec<_> = (100..140).map(|log| append(log, 7, format!("slow {log}"))).collect();
    wal.submit(slow).await.unwrap();
    wal.submit(vec![set(1, "seal"), set(2, "vote"), Record::Purge { log: LogId(90), upto: 33 }])
        .await
        .unwrap();
    for round in 0..6 {
        churn(&wal, 20, 150).await;
        wal.submit(vec![append(100, 8 + round, "on")]).await.unwrap();
        wait_for_segments(&wal, dir.path(), 6).await;
    }
    assert!(wal.stats().relocated > 0);
    let expected = content(&wal).unwrap();
    assert_eq!(expected.logs[&139], (6, vec![Bytes::from("slow 139")]));
    assert_eq!(expected.logs[&100].1.len(), 7);
    assert_eq!(expected.logs[&90], (33, vec![]));
    wal.close().unwrap();
    let (wal, _) = open(dir.path());
    assert_eq!(content(&wal).unwrap(), expected);
    assert_eq!(wal.register(1), Some(Bytes::from("seal")));
}

#[tokio::test]
async fn live_data_limits_space_and_relocation() {
    let dir = tempfile::tempdir().unwrap();
    let (wal, _) = open(dir.path());
    // 200 KB of live entries, and a register that is overwritten repeatedly.
    for index in 1..=50 {
        wal.submit(vec![append(30, index, vec![7; 4000])]).await.unwrap();
    }
    for round in 0..400u64 {
        wal.submit(vec![set(5, vec![round as u8; 3000])]).await.unwrap();
    }
    wal.submit(vec![]).await.unwrap().durable().await.unwrap();
    wait_for_segments(&wal, dir.path(), 12).await;
    let stats = wal.stats();
    assert!(stats.relocated < 400, "{stats:?}");
    let expected = content(&wal).unwrap();
    wal.close().unwrap();
    assert_eq!(content(&open(dir.path()).0).unwrap(), expected);
}

#[tokio::test]
async fn resurrected_segments_are_ignored() {
    let dir = tempfile::tempdir().unwrap();
    let wal_dir = dir.path().join("wal");
    let (wal, _) = open(&wal_dir);
    wal.submit(vec![append(100, 1, "slow"), set(1, "seal")]).await.unwrap();
    churn(&wal, 20, 60).await;
    wal.close().unwrap();
    drop(wal);
    let before = DiskImage::capture(&wal_dir);
    let (wal, _) = open(&wal_dir);
    churn(&wal, 20, 200).await;
    wait_for_segments(&wal, &wal_dir, 6).await;
    wal.close().unwrap();
    let (expected, after) = (content(&wal).unwrap(), DiskImage::capture(&wal_dir));
    // Skip the spare segment, which any open log may have.
    let segments = before.0.keys().filter(|name| name.ends_with(".wal"));
    let removed_segments: Vec<_> = segments.filter(|name| !after.0.contains_key(*name)).collect();
    assert!(removed_segments.len() >= 2, "{removed_segments:?}");
    // Any of the deletions may have been lost in a power cut.
    for survivors in 1..1 << removed_segments.len().min(4) {
        let mut image = after.clone();
        for (index, name) in
            removed_segments.iter().enumerate().filter(|(index, _)| survivors & (1 << index) != 0)
        {
            let _ = index;
            image.0.insert((*name).clone(), before.0[*name].clone());
        }
        let copy = dir.path().join("copy");
        image.restore(&copy);
        let (wal, _) = open(&copy);
        assert_eq!(content(&wal).unwrap(), expected, "{survivors:b}");
        wal.close().unwrap();
        assert!(removed_segments.iter().all(|name| !copy.join(name).exists()));
    }
}

#[tokio::test]
async fn expiry_removes_purged_entries_from_an_idle_log() {
    let dir = tempfile::tempdir().unwrap();
    let (wal, _) = open(dir.path());
    let records =
        vec![append(20, 1, "erased"), append(20, 2, "kept"), Record::Purge { log: LogId(20), upto: 1 }];
    wal.submit(records).await.unwrap().durable().await.unwrap();
    let is_on_disk = || {
        let files = segment_files(dir.path()).into_iter().filter_map(|file| std::fs::read(file).ok());
        files.into_iter().any(|bytes| bytes.windows(6).any(|window| window == b"erased"))
    };
    assert!(is_on_disk());
    let (expected, deadline) = (content(&wal).unwrap(), Instant::now() + Duration::from_secs(60));
    wal.expire_segments();
    while is_on_disk() {
        assert!(Instant::now() < deadline, "{:?}", wal.stats());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    wal.close().unwrap();
    assert_eq!(content(&open(dir.path()).0).unwrap(), expected);
}
