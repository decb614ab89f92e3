//! Tests on a disk that is really full: a small tmpfs, if the test is allowed to mount one.

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use shardloom_store::{DiskSpace, LogId, Record, SpaceWatermarks, WalError};

use crate::fixtures::{append, content, open, set};

/// A tmpfs that stays mounted until the value is dropped.
struct Tmpfs(PathBuf, #[allow(dead_code, reason = "keeps the mount point")] tempfile::TempDir);

impl Tmpfs {
    fn mount(kib: usize) -> Option<Tmpfs> {
        Tmpfs::mount_with(&format!("size={kib}k"))
    }

    fn mount_with(options: &str) -> Option<Tmpfs> {
        let dir = tempfile::tempdir().unwrap();
        let mount =
            Command::new("mount").args(["-t", "tmpfs", "-o", options, "tmpfs"]).arg(dir.path()).output();
        if !mount.is_ok_and(|mount| mount.status.success()) {
            eprintln!("skipped: a tmpfs cannot be mounted here");
            return None;
        }
        Some(Tmpfs(dir.path().to_path_buf(), dir))
    }
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg(&self.0).status();
    }
}

#[tokio::test]
async fn full_disk_rejects_entries_accepts_purges() {
    let Some(disk) = Tmpfs::mount(64 * 4 + 40) else { return };
    let dir = disk.0.join("wal");
    let (wal, _) = open(&dir);
    let log = LogId(20);
    let mut index = 0;
    let rejection = loop {
        match wal.submit(vec![append(log.0, index + 1, vec![1; 1000])]).await {
            Ok(ticket) => {
                ticket.durable().await.unwrap();
                index += 1;
            }
            Err(rejection) => break rejection,
        }
        assert!(index < 1000);
    };
    assert!(matches!(rejection, WalError::DiskFull { fatal: false, .. }), "{rejection}");
    assert!(rejection.is_disk_full() && rejection.is_retryable() && !rejection.is_fatal());
    // Registers and purges are still accepted. Once they free space, so are entries.
    wal.submit(vec![set(1, "vote")]).await.unwrap().durable().await.unwrap();
    wal.submit(vec![Record::Purge { log, upto: index - 1 }]).await.unwrap().durable().await.unwrap();
    let deadline = Instant::now() + Duration::from_secs(20);
    let mut progress = wal.progress();
    loop {
        match wal.submit(vec![append(log.0, index + 1, "after")]).await {
            Ok(ticket) => break ticket.durable().await.unwrap(),
            Err(WalError::DiskFull { fatal: false, .. }) => assert!(Instant::now() < deadline),
            Err(other) => panic!("{other}"),
        }
        let _ = tokio::time::timeout(Duration::from_millis(20), progress.changed()).await;
    }
    let expected = content(&wal).unwrap();
    wal.close().unwrap();
    assert_eq!(content(&open(&dir).0).unwrap(), expected);
}

#[tokio::test]
async fn exhausted_reserve_is_fatal() {
    let Some(disk) = Tmpfs::mount(64 + 20) else { return };
    let dir = disk.0.join("wal");
    let (wal, _) = open(&dir);
    let mut written_count = 0u8;
    let error = loop {
        let failure = match wal.submit(vec![set(u64::from(written_count), vec![written_count; 2000])]).await {
            Ok(ticket) => ticket.durable().await.err(),
            Err(error) => Some(error),
        };
        match failure {
            Some(error) => break error,
            None => written_count += 1,
        }
    };
    assert!(matches!(error, WalError::DiskFull { fatal: true, .. }), "{error}");
    assert!(error.is_fatal() && error.is_disk_full());
    assert_eq!(error.exit_code(), 73);
    assert!(wal.submit(vec![set(1, "x")]).await.is_err());
    assert!(wal.read(LogId(0), 0..1, 1).is_err());
    assert!(wal.close().is_err());
    drop(wal);
    // Acknowledged writes survive.
    let (wal, _) = open(&dir);
    for slot in 0..written_count {
        assert_eq!(wal.register(u64::from(slot)).unwrap(), vec![slot; 2000]);
    }
}

#[test]
fn create_fails_without_space() {
    let Some(disk) = Tmpfs::mount(32) else { return };
    let dir = disk.0.join("wal");
    let rejection = shardloom_store::Wal::open(&dir, crate::fixtures::small_options()).unwrap_err();
    assert!(rejection.is_disk_full(), "{rejection}");
    assert!(crate::fixtures::segment_files(&dir).is_empty());
}

#[test]
fn disk_without_free_inodes_is_full() {
    let Some(disk) = Tmpfs::mount_with("size=1m,nr_inodes=200") else { return };
    let space = DiskSpace::open(&disk.0, SpaceWatermarks { low_bytes: 1, high_bytes: 1 }).unwrap();
    assert!(!space.is_full());
    let files =
        Vec::from_iter(std::iter::from_fn(|| tempfile::NamedTempFile::new_in(&disk.0).ok()).take(200));
    assert!(files.len() < 200, "the disk must run out of inodes");
    assert!(space.refresh().unwrap().full);
    drop(files);
    assert!(!space.refresh().unwrap().full);
}
