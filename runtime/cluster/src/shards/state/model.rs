//! Model tests that compare one shard's state with a plain map, over random sequences of writes, flushes, log
//! purges and restarts.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use proptest::prelude::*;
use shardloom_protocol::batch::{Change, WriteBatch};
use shardloom_sharding::ids::{DiskId, Epoch, Position, ShardId};
use shardloom_sharding::protocol::messages::{Entry, EntryBody, ShardEpoch};
use shardloom_store::{DataDir, DiskSpace, EXIT_DAMAGED, LogId, Record, SpaceWatermarks, Wal, WalOptions};
use tokio::runtime::Runtime;
use tokio::sync::mpsc;

use super::flusher::flush_round;
use super::keys;
use super::limits::REPLIES_MAX;
use super::replay::Replayer;
use super::scan::ScanLimit;
use super::served::{PriorOutcome, ServedState, Submission};
use super::states::ServedStates;
use super::unflushed::{FlushAction, Unflushed};
use super::{OpenedStateDb, PeerAvailability, StateDb, StateError, open};
use crate::shards::log_entries::{self, ShardLogReader};

const SHARD: ShardId = ShardId(5);
const EPOCH: Epoch = Epoch(9);
const CACHE_BYTES: u64 = 1 << 20;
const WORKLOADS: [&str; 2] = ["kv", "kvx"];

#[derive(Clone, Debug)]
enum ModelOp {
    /// The workload, the keys with their values, and whether there is a reply.
    Write(usize, Vec<(u8, Option<u8>)>, bool),
    /// Flush all but this many of the last entries.
    Flush(u64),
    /// Like `Flush`, and then purge the log as far as allowed.
    FlushAndCompact(u64),
    /// A clean restart.
    Reopen,
    /// A restart from the disk's current contents.
    Crash,
}

fn step() -> impl Strategy<Value = ModelOp> {
    let change = (0u8..40, prop::option::weighted(0.7, any::<u8>()));
    prop_oneof![
        16 => (0usize..2, prop::collection::vec(change, 0..4), any::<bool>()).prop_map(|(w, c, r)| ModelOp::Write(w, c, r)),
        4 => (0u64..5).prop_map(ModelOp::Flush),
        2 => (0u64..3).prop_map(ModelOp::FlushAndCompact),
        2 => Just(ModelOp::Reopen),
        1 => Just(ModelOp::Crash),
    ]
}

/// A node's disk and the state that it serves.
struct TestDisk {
    _dir: DataDir,
    wal: Wal,
    db: Arc<StateDb>,
    served: ServedState,
    submitted: mpsc::Receiver<Submission>,
    last: Position,
}

impl TestDisk {
    fn open(path: &Path) -> TestDisk {
        let dir = DataDir::open(path).unwrap();
        let options =
            WalOptions { segment_bytes: 256 << 10, queue_bytes_max: 64 << 10, cache_bytes_max: 1 << 10 };
        let (wal, recovery) = Wal::open(&path.join("wal"), options).unwrap();
        let space = DiskSpace::open(path, SpaceWatermarks { low_bytes: 0, high_bytes: 0 }).unwrap();
        let opened_db =
            open(&dir, &wal, recovery.disk, &space, PeerAvailability::Known, CACHE_BYTES).unwrap();
        assert_eq!((opened_db.disk, opened_db.db.damaged()), (recovery.disk, Vec::new()));
        let db = Arc::new(opened_db.db);
        let last = Position(wal.last_index(LogId::shard(SHARD)).unwrap_or(0));
        let (submit, submissions) = mpsc::channel(8);
        let replay = Replayer {
            db: db.clone(),
            log: ShardLogReader::new(wal.clone()),
            unflushed: Arc::default(),
            submit,
        };
        let shard_epoch = ShardEpoch { shard: SHARD, epoch: EPOCH };
        let (served_state, _) = replay.open(shard_epoch, last).unwrap();
        TestDisk { _dir: dir, wal, db, served: served_state, submitted: submissions, last }
    }

    async fn write(&mut self, batch: &WriteBatch) {
        let position = self.served.write(batch).await.unwrap();
        self.log_submitted().await;
        assert_eq!(position, self.last);
    }

    /// Appends the batch that the state has submitted to the log.
    async fn log_submitted(&mut self) {
        let submission = self.submitted.recv().await.unwrap();
        self.log(submission.batch).await;
    }

    async fn log(&mut self, batch: Arc<[u8]>) {
        self.last = self.last.next();
        let payload = log_entries::encode(
            &Entry { stamp: EPOCH, body: EntryBody::Batch(batch) },
            &mut Default::default(),
        );
        let append = Record::Append { log: LogId::shard(SHARD), index: self.last.0, payload };
        self.wal.submit(vec![append]).await.unwrap().durable().await.unwrap();
    }

    async fn flush(&self, lag: u64) -> Position {
        let flush_position = Position(self.last.0.saturating_sub(lag));
        let log = ShardLogReader::new(self.wal.clone());
        let unflushed = Unflushed::default();
        let outcome = flush_round(&self.db, &log, &unflushed, &[(SHARD, flush_position)]).unwrap();
        while self.db.store.compact(SystemTime::now()).unwrap() {}
        self.served.flushed(self.db.current(SHARD).copy, flush_position);
        outcome.flushed[0].purgeable
    }
}

fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        match entry.file_type().unwrap().is_dir() {
            true => copy_dir(&entry.path(), &to),
            false => drop(std::fs::copy(entry.path(), to).unwrap()),
        }
    }
}

/// The expected contents.
#[derive(Default)]
struct Model {
    rows: [BTreeMap<u8, u8>; 2],
    replies: Vec<(u128, Position)>,
    requests: u128,
}

impl Model {
    fn write(
        &mut self,
        workload: usize,
        changes: &[(u8, Option<u8>)],
        with_reply: bool,
        position: Position,
    ) -> WriteBatch {
        self.requests += 1;
        for (key, value) in changes {
            match value {
                Some(value) => self.rows[workload].insert(*key, *value),
                None => self.rows[workload].remove(key),
            };
        }
        if with_reply {
            self.replies.push((self.requests, position));
        }
        // The length depends on the value, so that sizes differ.
        let value = |value: u8| Bytes::from(vec![value; usize::from(value) + 1]);
        let change = |(key, new_value): &(u8, Option<u8>)| Change {
            key: vec![*key].into(),
            value: new_value.map(value),
        };
        WriteBatch {
            request: self.requests,
            workload: WORKLOADS[workload].to_owned(),
            changes: changes.iter().map(change).collect(),
            reply: with_reply.then(|| Bytes::from(self.requests.to_string())),
            idempotency: None,
        }
    }

    fn check(&self, served_state: &ServedState) {
        for (workload, rows) in WORKLOADS.iter().zip(&self.rows) {
            let limit = ScanLimit { rows: 1000, bytes: usize::MAX };
            let scanned_rows = served_state.scan(workload, &[], None, limit).unwrap();
            let mut reversed_rows = served_state.scan_reverse(workload, &[], None, limit).unwrap();
            reversed_rows.reverse();
            assert_eq!(reversed_rows, scanned_rows);
            let scanned_rows: Vec<(u8, u8, usize)> =
                scanned_rows.iter().map(|(key, value)| (key[0], value[0], value.len())).collect();
            let expected: Vec<(u8, u8, usize)> =
                rows.iter().map(|(key, value)| (*key, *value, usize::from(*value) + 1)).collect();
            assert_eq!(scanned_rows, expected);
            let bytes: usize = expected.iter().map(|(_, _, bytes)| 1 + bytes).sum();
            assert_eq!(served_state.bytes(workload), bytes as u64);
        }
        for (age, (request, position)) in self.replies.iter().rev().enumerate() {
            let expected_reply = PriorOutcome::Replied(*position, Bytes::from(request.to_string()));
            match served_state.prior_outcome(*request).unwrap() {
                PriorOutcome::Executed(_) => assert!(age >= REPLIES_MAX, "the reply {age} back is forgotten"),
                scanned_rows => assert_eq!(scanned_rows, expected_reply, "the reply {age} back"),
            }
        }
        assert_eq!(served_state.prior_outcome(self.requests + 1).unwrap(), PriorOutcome::NotExecuted);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 16, max_shrink_iters: 200, ..ProptestConfig::default() })]

    #[test]
    fn state_matches_model(steps in prop::collection::vec(step(), 1..260)) {
        let runtime = Runtime::new().unwrap();
        let mut path = tempfile::tempdir().unwrap();
        let mut disk = TestDisk::open(path.path());
        let mut model = Model::default();
        for step in steps {
            match step {
                ModelOp::Write(workload, changes, reply) => {
                    let batch = model.write(workload, &changes, reply, disk.last.next());
                    runtime.block_on(disk.write(&batch));
                }
                ModelOp::Flush(behind) => drop(runtime.block_on(disk.flush(behind))),
                ModelOp::FlushAndCompact(behind) => runtime.block_on(async {
                    let purgeable = disk.flush(behind).await;
                    if purgeable > Position(0) {
                        let purge = Record::Purge { log: LogId::shard(SHARD), upto: purgeable.0 };
                        disk.wal.submit(vec![purge]).await.unwrap();
                    }
                }),
                ModelOp::Reopen => {
                    drop(disk);
                    disk = TestDisk::open(path.path());
                    model.check(&disk.served);
                }
                ModelOp::Crash => {
                    let after = tempfile::tempdir().unwrap();
                    copy_dir(path.path(), after.path());
                    drop(disk);
                    path = after;
                    disk = TestDisk::open(path.path());
                    model.check(&disk.served);
                }
            }
        }
        model.check(&disk.served);
    }
}

#[test]
fn recount_durably_fixes_wrong_size() {
    let runtime = Runtime::new().unwrap();
    for wrong in [1_000, -1_000] {
        let path = tempfile::tempdir().unwrap();
        let mut disk = TestDisk::open(path.path());
        let mut model = Model::default();
        runtime.block_on(async {
            let rows: Vec<(u8, Option<u8>)> = (0..30).map(|key| (key, Some(key))).collect();
            let batch = model.write(0, &rows, true, disk.last.next());
            disk.write(&batch).await;
            // Simulate the wrong size that overlapping calls used to record.
            let batch = model.write(0, &[(1, None)], true, disk.last.next());
            disk.log(Arc::from(&batch.encode(wrong).unwrap()[..])).await;
        });
        drop(disk);
        disk = TestDisk::open(path.path());
        let rows_bytes: u64 = model.rows[0].values().map(|value| 2 + u64::from(*value)).sum();
        assert_ne!(disk.served.bytes(WORKLOADS[0]), rows_bytes);
        runtime.block_on(async {
            disk.served.recount(WORKLOADS[0]).await.unwrap();
            disk.log_submitted().await;
            let last = disk.served.last();
            disk.served.recount(WORKLOADS[0]).await.unwrap();
            assert_eq!(disk.served.last(), last, "there is nothing left to put right");
            model.check(&disk.served);
            disk.flush(0).await;
        });
        drop(disk);
        model.check(&TestDisk::open(path.path()).served);
    }
}

/// Opens the data on disk, as on the next start.
fn reopen(
    runtime: &Runtime,
    path: &Path,
    peers: PeerAvailability,
) -> (Result<OpenedStateDb, StateError>, Wal, DiskId) {
    let _inside = runtime.enter();
    let dir = DataDir::open(path).unwrap();
    let (wal, recovery) = Wal::open(&path.join("wal"), WalOptions::default()).unwrap();
    let space = DiskSpace::open(path, SpaceWatermarks { low_bytes: 0, high_bytes: 0 }).unwrap();
    (open(&dir, &wal, recovery.disk, &space, peers, CACHE_BYTES), wal, recovery.disk)
}

/// Creates a disk with 200 flushed entries, and copies the database to `old_dir` after the first 100. Returns
/// the position up to which the log is purged.
fn flushed_twice(runtime: &Runtime, path: &Path, old_dir: &Path) -> Position {
    let mut disk = TestDisk::open(path);
    let (mut model, mut purgeable) = (Model::default(), Position(0));
    for round in 0..2_u8 {
        runtime.block_on(async {
            for _ in 0..100 {
                let batch = model.write(0, &[(round, Some(1))], true, disk.last.next());
                disk.write(&batch).await;
            }
            purgeable = disk.flush(0).await;
            let purge = Record::Purge { log: LogId::shard(SHARD), upto: purgeable.0 };
            disk.wal.submit(vec![purge]).await.unwrap().durable().await.unwrap();
        });
        if round == 0 {
            copy_dir(&path.join("state"), old_dir);
        }
    }
    purgeable
}

#[test]
fn stale_database_marks_shard_damaged() {
    let runtime = Runtime::new().unwrap();
    let (path, old_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let state = path.path().join("state");
    let purgeable = flushed_twice(&runtime, path.path(), old_dir.path());
    std::fs::remove_dir_all(&state).unwrap();
    copy_dir(old_dir.path(), &state);
    for start in 0..2 {
        let (opened_db, wal, disk) = reopen(&runtime, path.path(), PeerAvailability::Known);
        let opened_db = opened_db.unwrap();
        assert_eq!((opened_db.disk, opened_db.db.damaged()), (disk, vec![SHARD]), "start {start}");
        assert_eq!(wal.first_index(LogId::shard(SHARD)), Some(purgeable.0 + 1));
        assert_eq!(wal.last_index(LogId::shard(SHARD)), Some(200));
    }
}

#[test]
fn missing_database_fails_without_peers() {
    let runtime = Runtime::new().unwrap();
    let (path, old_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (state, moved_path) = (path.path().join("state"), path.path().join("away"));
    flushed_twice(&runtime, path.path(), old_dir.path());
    std::fs::rename(&state, &moved_path).unwrap();
    let (result, ..) = reopen(&runtime, path.path(), PeerAvailability::None);
    let result = result.unwrap_err();
    assert!(result.to_string().contains("put it back"), "{result}");
    assert_eq!(result.exit_code(), EXIT_DAMAGED);
    std::fs::rename(&moved_path, &state).unwrap();
    let (reopen_result, ..) = reopen(&runtime, path.path(), PeerAvailability::None);
    assert!(reopen_result.unwrap().db.damaged().is_empty());
}

#[test]
fn state_rebuilds_from_complete_log() {
    let runtime = Runtime::new().unwrap();
    let path = tempfile::tempdir().unwrap();
    let mut disk = TestDisk::open(path.path());
    let mut model = Model::default();
    runtime.block_on(async {
        for number in 0..30 {
            let batch = model.write(0, &[(number, Some(number))], true, disk.last.next());
            disk.write(&batch).await;
        }
        assert_eq!(disk.flush(0).await, Position(0), "the log keeps so few entries");
    });
    drop(disk);
    std::fs::remove_dir_all(path.path().join("state")).unwrap();
    for _ in 0..2 {
        let disk = {
            let _inside = runtime.enter();
            TestDisk::open(path.path())
        };
        model.check(&disk.served);
        runtime.block_on(disk.flush(0));
    }
}

#[test]
fn flush_skips_reset_shard() {
    let runtime = Runtime::new().unwrap();
    let path = tempfile::tempdir().unwrap();
    let mut disk = TestDisk::open(path.path());
    let mut model = Model::default();
    let unflushed = Unflushed::default();
    runtime.block_on(async {
        let batch = model.write(0, &[(1, Some(1))], true, disk.last.next());
        disk.write(&batch).await;
        unflushed.record_applied(SHARD, disk.last);
        let round = unflushed.next_action(std::time::Instant::now() + std::time::Duration::from_secs(3600));
        assert_eq!(round, FlushAction::Flush(vec![(SHARD, disk.last)]));
        unflushed.mark_replaced(SHARD);
        disk.db.reset(SHARD);
        disk.wal.submit(vec![Record::Drop { log: LogId::shard(SHARD) }]).await.unwrap();
    });
    let log = ShardLogReader::new(disk.wal.clone());
    assert_eq!(flush_round(&disk.db, &log, &unflushed, &[(SHARD, disk.last)]).unwrap().flushed, []);
}

#[test]
fn late_flush_spares_replacement_state() {
    let runtime = Runtime::new().unwrap();
    let path = tempfile::tempdir().unwrap();
    let mut disk = TestDisk::open(path.path());
    let mut model = Model::default();
    let batch = model.write(0, &[(1, Some(1))], true, disk.last.next());
    runtime.block_on(disk.write(&batch));
    runtime.block_on(disk.flush(0));
    // Another replica has the first write in its database, and sends it as a snapshot.
    let sent = disk.db.current(SHARD);
    let rows = disk.db.rows(sent.copy, &[], usize::MAX).unwrap();
    let batch = model.write(0, &[(2, Some(2))], true, disk.last.next());
    runtime.block_on(disk.write(&batch));
    let log = ShardLogReader::new(disk.wal.clone());
    let flush_result =
        flush_round(&disk.db, &log, &Unflushed::default(), &[(SHARD, disk.last)]).unwrap().flushed[0];
    // Before the round ends, this replica is dropped, rebuilt from the snapshot, and starts serving.
    let snapshot = disk.db.allocate_copy(SHARD);
    let mut transaction = disk.db.store.begin_import();
    for (key, value) in rows.into_iter().chain([(keys::META.into(), sent.meta.encode())]) {
        transaction.write(snapshot.group(), &key, Some(value)).unwrap();
    }
    transaction.commit().unwrap();
    disk.db.record_snapshot(snapshot, sent.meta);
    disk.db.install(snapshot).unwrap();
    let (submit, _batches) = mpsc::channel(8);
    let replay = Replayer { db: disk.db.clone(), log, unflushed: Arc::default(), submit };
    let (served_state, committed) =
        replay.open(ShardEpoch { shard: SHARD, epoch: EPOCH }, disk.last).unwrap();
    let states = ServedStates::default();
    states.start(served_state, committed);
    model.check(&states.open(SHARD, EPOCH).unwrap());
    states.record_flushed(flush_result.copy, flush_result.upto);
    model.check(&states.open(SHARD, EPOCH).unwrap());
}

#[test]
fn replays_a_thousand_shards() {
    let runtime = Runtime::new().unwrap();
    let path = tempfile::tempdir().unwrap();
    let mut disk = TestDisk::open(path.path());
    let mut model = Model::default();
    let batch = model.write(0, &[(1, Some(127))], true, Position(1)).encode(1).unwrap();
    let entry = log_entries::encode(
        &Entry { stamp: EPOCH, body: EntryBody::Batch(Arc::from(&batch[..])) },
        &mut Default::default(),
    );
    runtime.block_on(async {
        for shard in (0..1000).map(ShardId) {
            let append = |index| Record::Append { log: LogId::shard(shard), index, payload: entry.clone() };
            disk.wal.submit((1..=100).map(append).collect()).await.unwrap();
        }
    });
    // Reopen, so that entries are read from disk instead of the cache.
    let dir = path.path().to_path_buf();
    drop(disk);
    disk = TestDisk::open(&dir);
    let (submit, _batches) = mpsc::channel(8);
    let replay = Replayer {
        db: disk.db.clone(),
        log: ShardLogReader::new(disk.wal.clone()),
        unflushed: Arc::default(),
        submit,
    };
    for shard in (0..1000).map(ShardId) {
        let (state, _) = replay.open(ShardEpoch { shard, epoch: EPOCH }, Position(100)).unwrap();
        let rows = state.scan(WORKLOADS[0], b"", None, ScanLimit { rows: 9, bytes: 9999 }).unwrap();
        assert_eq!((state.last(), rows.len()), (Position(100), 1), "shard {shard}");
    }
}
