//! Tests of the log's public API: submitting, reading, truncating and purging.

use bytes::Bytes;
use shardloom_sharding::ids::{Boot, ShardId};
use shardloom_store::{LogId, Record, Wal, WalError, WalOptions};

use crate::fixtures::{append, content, open, set, small_options};

#[tokio::test]
async fn submission_is_visible_and_survives_reopen() {
    let dir = tempfile::tempdir().unwrap();
    let (wal, first) = open(dir.path());
    let ticket = wal.submit(vec![append(0, 1, "a"), append(0, 2, "b"), set(7, "vote")]).await.unwrap();
    let expected = content(&wal).unwrap();
    assert_eq!(expected.logs[&0], (0, vec![Bytes::from("a"), Bytes::from("b")]));
    assert_eq!(wal.register(7), Some(Bytes::from("vote")));
    ticket.durable().await.unwrap();
    drop(wal);
    let (wal, second) = open(dir.path());
    assert_eq!(content(&wal).unwrap(), expected);
    assert_eq!((first.boot, second.boot), (Boot(1), Boot(2)));
    assert_eq!(first.disk, second.disk);
    assert_eq!(second.torn_bytes, 0);
}

#[tokio::test]
async fn disk_ids_differ() {
    let (first_dir, second_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    assert_ne!(open(first_dir.path()).1.disk, open(second_dir.path()).1.disk);
}

#[tokio::test]
async fn truncate_purge_and_drop() {
    let dir = tempfile::tempdir().unwrap();
    let (wal, _) = open(dir.path());
    let log = LogId::shard(ShardId(3));
    let five_appends = (1..=5).map(|index| append(log.0, index, format!("old {index}"))).collect();
    wal.submit(five_appends).await.unwrap();
    wal.submit(vec![Record::Truncate { log, from: 4 }, append(log.0, 4, "new 4")]).await.unwrap();
    wal.submit(vec![Record::Purge { log, upto: 2 }]).await.unwrap();
    let expected = vec![(3, Bytes::from("old 3")), (4, Bytes::from("new 4"))];
    assert_eq!(wal.read(log, 0..100, usize::MAX).unwrap(), expected);
    assert_eq!(wal.read(log, 0..100, 1).unwrap(), expected[..1]);
    assert_eq!(wal.read(log, 4..5, 100).unwrap(), expected[1..]);
    assert_eq!(
        (wal.purged_index(log), wal.first_index(log), wal.last_index(log)),
        (Some(2), Some(3), Some(4))
    );
    // A snapshot past the end leaves an empty log that continues after it.
    wal.submit(vec![Record::Purge { log, upto: 9 }]).await.unwrap();
    assert_eq!((wal.purged_index(log), wal.first_index(log), wal.last_index(log)), (Some(9), None, Some(9)));
    wal.submit(vec![append(log.0, 10, "ten")]).await.unwrap();
    drop(wal);
    let (wal, _) = open(dir.path());
    assert_eq!(wal.read(log, 0..100, 100).unwrap(), vec![(10, Bytes::from("ten"))]);
    wal.submit(vec![Record::Drop { log }]).await.unwrap().durable().await.unwrap();
    assert_eq!((wal.last_index(log), wal.logs()), (None, vec![]));
}

#[tokio::test]
async fn invalid_submission_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let (wal, _) = open(dir.path());
    wal.submit(vec![append(0, 5, "a"), append(0, 6, "b")]).await.unwrap();
    let before = content(&wal).unwrap();
    let rejection = wal.submit(vec![set(1, "x"), append(0, 8, "gap")]).await.unwrap_err();
    assert!(matches!(rejection, WalError::OutOfOrder { index: 8, expected: 7, .. }), "{rejection}");
    let rejection = wal.submit(vec![Record::Truncate { log: LogId(0), from: 4 }]).await.unwrap_err();
    assert!(matches!(rejection, WalError::TruncateBelowFirst { from: 4, first: 5, .. }), "{rejection}");
    let rejection = wal.submit(vec![append(1, 0, "index 0")]).await.unwrap_err();
    assert!(matches!(rejection, WalError::OutOfOrder { .. }), "{rejection}");
    let rejection = wal.submit(vec![set(shardloom_store::wal::FIRST_RESERVED_SLOT, "x")]).await.unwrap_err();
    assert!(matches!(rejection, WalError::ReservedSlot { .. }), "{rejection}");
    let rejection = wal.submit(vec![set(1, vec![0; 20 << 10])]).await.unwrap_err();
    assert!(matches!(rejection, WalError::TooLarge { bytes_max: 16384, .. }), "{rejection}");
    assert_eq!(content(&wal).unwrap(), before);
}

#[tokio::test]
async fn concurrent_submissions_are_ordered_and_durable() {
    let dir = tempfile::tempdir().unwrap();
    let (wal, _) = open(dir.path());
    let mut tasks = tokio::task::JoinSet::new();
    for log in 100..120 {
        let wal = wal.clone();
        tasks.spawn(async move {
            for index in 1..=40 {
                let ticket = wal.submit(vec![append(log, index, vec![log as u8; 1000])]).await.unwrap();
                if index % 10 == 0 {
                    ticket.durable().await.unwrap();
                }
            }
        });
    }
    tasks.join_all().await;
    wal.submit(vec![]).await.unwrap().durable().await.unwrap();
    let expected = content(&wal).unwrap();
    assert!(expected.logs.values().all(|(base, entries)| *base == 0 && entries.len() == 40));
    let stats = wal.stats();
    assert!(stats.commits < 800, "submissions share an fdatasync: {stats:?}");
    wal.close().unwrap();
    assert_eq!(content(&open(dir.path()).0).unwrap(), expected);
}

#[tokio::test]
async fn try_submit_rejects_when_queue_full() {
    let dir = tempfile::tempdir().unwrap();
    let (wal, _) = open(dir.path());
    let mut index = 0;
    // Each submission fills the queue, so the next is rejected until it is durable.
    let rejection = loop {
        index += 1;
        match wal.try_submit(vec![append(0, index, vec![1; (16 << 10) - 64])]) {
            Ok(_) => assert!(index < 1000, "the disk is never slower than the test"),
            Err(rejection) => break rejection,
        }
    };
    assert!(matches!(rejection, WalError::QueueFull), "{rejection}");
    assert!(rejection.is_retryable() && !rejection.is_fatal());
    wal.submit(vec![append(0, index, "later")]).await.unwrap().durable().await.unwrap();
}

#[tokio::test]
async fn close_rejects_submissions_and_wakes_waiters() {
    let dir = tempfile::tempdir().unwrap();
    let (wal, _) = open(dir.path());
    let ticket = wal.submit(vec![append(0, 1, "a")]).await.unwrap();
    let mut progress = wal.progress();
    wal.close().unwrap();
    ticket.durable().await.unwrap();
    assert!(matches!(wal.submit(vec![append(0, 2, "b")]).await, Err(WalError::Closed)));
    assert!(matches!(wal.try_submit(vec![]), Err(WalError::Closed)));
    let later = shardloom_store::WriteSeq(progress.durable().0 + 1);
    assert!(matches!(progress.wait_for(later).await, Err(WalError::Closed)));
}

#[tokio::test]
async fn progress_counts_submissions_in_order() {
    let dir = tempfile::tempdir().unwrap();
    let (wal, _) = open(dir.path());
    let mut progress = wal.progress();
    let first_ticket = wal.submit(vec![set(1, "a")]).await.unwrap();
    let second_ticket = wal.submit(vec![set(1, "b")]).await.unwrap();
    assert!(first_ticket.seq() < second_ticket.seq());
    while progress.durable() < second_ticket.seq() {
        progress.changed().await.unwrap();
    }
    first_ticket.durable().await.unwrap();
    second_ticket.durable().await.unwrap();
}

#[test]
fn invalid_options_are_rejected() {
    let dir = tempfile::tempdir().unwrap();
    for options in [
        WalOptions { segment_bytes: 1 << 10, ..small_options() },
        WalOptions { queue_bytes_max: 17 << 10, ..small_options() },
        WalOptions { segment_bytes: 1 << 32, ..small_options() },
    ] {
        assert!(matches!(Wal::open(dir.path(), options), Err(WalError::Options(_))));
    }
}

#[tokio::test]
async fn segment_size_can_change() {
    let dir = tempfile::tempdir().unwrap();
    let (wal, _) = open(dir.path());
    wal.submit(vec![append(0, 1, "a")]).await.unwrap();
    drop(wal);
    let larger = WalOptions { segment_bytes: 1 << 20, queue_bytes_max: 200 << 10, ..small_options() };
    let (wal, _) = Wal::open(dir.path(), larger).unwrap();
    wal.submit(vec![append(0, 2, vec![2; 150 << 10])]).await.unwrap().durable().await.unwrap();
    let expected = content(&wal).unwrap();
    drop(wal);
    assert_eq!(content(&open(dir.path()).0).unwrap(), expected);
}
