//! Writes on a shard's owner are visible and durable.

use bytes::Bytes;
use shardloom_cluster::shards::state::limits::{
    KEY_BYTES_MAX, REPLIES_MAX, REPLY_STORED_BYTES_MAX, VALUE_BYTES_MAX,
};
use shardloom_cluster::shards::state::{BatchWriteError, PriorOutcome, ScanLimit, StateError};
use shardloom_protocol::batch::{Change, WriteBatch};
use shardloom_sharding::ids::{Epoch, ShardId, Tail};

use crate::test_cluster::{TIMEOUT, TestCluster, WORKLOAD, batch, reply_of, until};

const SHARD: ShardId = ShardId(3);
const ALL: ScanLimit = ScanLimit { rows: 10_000, bytes: usize::MAX };

#[tokio::test(flavor = "multi_thread")]
async fn writes_are_visible_and_ordered() {
    let cluster = TestCluster::start(1, 4).await;
    let (_, state) = cluster.owner(SHARD).await;
    let first =
        state.write(&batch(1, &[("b", Some("2")), ("a", Some("1")), ("c", Some("3"))])).await.unwrap();
    assert_eq!(state.last(), first);
    let second = state.write(&batch(2, &[("c", None), ("b", Some("two"))])).await.unwrap();
    assert_eq!(second, first.next());
    // Before anything is committed.
    assert_eq!(state.get(WORKLOAD, b"b").unwrap().unwrap(), "two");
    assert_eq!(state.get(WORKLOAD, b"c").unwrap(), None);
    assert_eq!(state.get("another", b"b").unwrap(), None);
    let rows = state.scan(WORKLOAD, b"", None, ALL).unwrap();
    assert_eq!(rows, [("a".into(), "1".into()), ("b".into(), "two".into())] as [(Bytes, Bytes); 2]);
    assert_eq!(state.scan(WORKLOAD, b"b", Some(b"c"), ALL).unwrap().len(), 1);
    assert_eq!(state.scan(WORKLOAD, b"", None, ScanLimit { rows: 1, ..ALL }).unwrap().len(), 1);
    assert_eq!(state.bytes(WORKLOAD), 2 + 4);
    assert_eq!(reply_of(&state, 2), (second, "done 2".into()));
    let mut committed = state.committed();
    let commit_wait = committed.wait_for(|commit_wait| *commit_wait >= second);
    tokio::time::timeout(TIMEOUT, commit_wait).await.unwrap().unwrap();
    let handle = cluster.handle(0);
    assert!(handle.states().open(SHARD, state.at().epoch).is_some());
    assert!(handle.states().open(SHARD, Epoch(0)).is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn scan_stops_only_at_limit() {
    const ROWS: usize = 20;
    let cluster = TestCluster::start(1, 4).await;
    let (_, state) = cluster.owner(SHARD).await;
    let value = "v".repeat(VALUE_BYTES_MAX);
    for number in 0..ROWS {
        let key = format!("{number:02}");
        state.write(&batch(number as u128, &[(&key, Some(&value))])).await.unwrap();
    }
    for halves in 1..2 * ROWS {
        let limit = ScanLimit { rows: 1_000, bytes: halves * VALUE_BYTES_MAX / 2 };
        let scanned_rows = state.scan(WORKLOAD, b"", None, limit).unwrap();
        let bytes: usize = scanned_rows.iter().map(|(key, value)| key.len() + value.len()).sum();
        assert!(
            scanned_rows.len() == ROWS || bytes >= limit.bytes,
            "{} rows for {limit:?}",
            scanned_rows.len()
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_write_has_no_effect() {
    let cluster = TestCluster::start(1, 4).await;
    let (_, state) = cluster.owner(SHARD).await;
    let position_before = state.last();
    let sized_batch = |key: usize, value: usize, copies: usize| WriteBatch {
        changes: vec![Change { key: vec![b'k'; key].into(), value: Some(vec![0; value].into()) }; copies],
        ..batch(1, &[])
    };
    for (label, large) in [
        ("a key", sized_batch(KEY_BYTES_MAX + 1, 1, 1)),
        ("a value", sized_batch(1, VALUE_BYTES_MAX + 1, 1)),
        ("a batch of writes", sized_batch(1, VALUE_BYTES_MAX, 20)),
    ] {
        let error = state.write(&large).await.unwrap_err();
        assert!(matches!(error, BatchWriteError::TooLarge { what: found, .. } if found == label), "{error}");
    }
    assert_eq!(state.last(), position_before);
    // The maximum sizes are accepted.
    state.write(&sized_batch(KEY_BYTES_MAX, VALUE_BYTES_MAX, 1)).await.unwrap();
    // For an oversized reply, only the fact that the call was executed is retained.
    let reply = Some(Bytes::from(vec![0; REPLY_STORED_BYTES_MAX + 1]));
    let position = state.write(&WriteBatch { reply, ..batch(9, &[]) }).await.unwrap();
    assert_eq!(state.prior_outcome(9).unwrap(), PriorOutcome::Executed(position));
}

#[tokio::test(flavor = "multi_thread")]
async fn recorded_size_matches_with_concurrent_writers() {
    const WRITES: u128 = 2_000;
    let cluster = TestCluster::start(1, 4).await;
    let (_, state) = cluster.owner(SHARD).await;
    // All writers create and remove the same key.
    let writers = (0..4_u128).map(|writer| {
        let state = state.clone();
        async move {
            for number in 0..WRITES {
                let value = (number % 2 == 0).then_some("some value");
                state.write(&batch(writer * WRITES + number, &[("key", value)])).await.unwrap();
            }
        }
    });
    let mut tasks: tokio::task::JoinSet<()> = writers.collect();
    while let Some(result) = tasks.join_next().await {
        result.unwrap();
    }
    let rows = state.scan(WORKLOAD, b"", None, ALL).unwrap();
    let bytes: usize = rows.iter().map(|(key, value)| key.len() + value.len()).sum();
    assert_eq!(state.bytes(WORKLOAD), bytes as u64);
}

#[tokio::test(flavor = "multi_thread")]
async fn committed_writes_survive_full_restart() {
    let mut cluster = TestCluster::start(3, 4).await;
    let value = "v".repeat(1000);
    // Write enough that the older writes are flushed, but the newest are not.
    for number in 0..600_u32 {
        let key = format!("key {:03}", number % 400);
        cluster.write(SHARD, u128::from(number), &[(&key, Some(&format!("{number} {value}")))]).await;
    }
    cluster.write(SHARD, 1000, &[("key 000", None)]).await;
    for round in 0..2 {
        for node in 0..3 {
            match round {
                0 => cluster.close(node).await,
                _ => cluster.kill(node).await,
            }
        }
        cluster.restart_all().await;
        cluster.wait_until_served().await;
        let (_, state) = cluster.owner(SHARD).await;
        let rows = state.scan(WORKLOAD, b"", None, ALL).unwrap();
        assert_eq!(rows.len(), 399);
        let bytes: usize = rows.iter().map(|(key, value)| key.len() + value.len()).sum();
        assert_eq!(state.bytes(WORKLOAD), bytes as u64);
        assert!(state.get(WORKLOAD, b"key 199").unwrap().unwrap().starts_with(b"599 "));
        assert!(state.get(WORKLOAD, b"key 399").unwrap().unwrap().starts_with(b"399 "));
        assert_eq!(reply_of(&state, 599).1, "done 599");
        assert_eq!(reply_of(&state, 1000).1, "done 1000");
        let oldest = 601 - REPLIES_MAX as u128;
        assert_eq!(reply_of(&state, oldest).1, format!("done {oldest}"));
        drop(state);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn former_replica_deletes_shard_data() {
    const SHARDS: u32 = 8;
    let mut cluster = TestCluster::start(3, SHARDS).await;
    for shard in (0..SHARDS).map(ShardId) {
        cluster.write(shard, u128::from(shard.0), &[("a", Some("1"))]).await;
    }
    cluster.add_node().await;
    until("the new node has replicas", || cluster.replicas_on(3) > 0).await;
    cluster.wait_until_replicated().await;
    let orphans = |node: usize| {
        let handle = cluster.handle(node);
        let applied = handle.applied().read();
        let map = applied.control.as_ref().unwrap().shards.committed();
        let has_replica = |shard: &ShardId| map.replicas(*shard).any(|replica| replica.node == handle.me());
        (0..SHARDS).map(ShardId).filter(|shard| !has_replica(shard)).collect::<Vec<ShardId>>()
    };
    assert!((0..3).any(|node| !orphans(node).is_empty()), "every node holds every shard still");
    let deadline = std::time::Instant::now() + TIMEOUT;
    for node in 0..4 {
        loop {
            let log_ends = cluster.handle(node).log_ends().read(orphans(node)).await.unwrap();
            if log_ends.iter().all(|(_, tail)| *tail == Tail::default()) {
                break;
            }
            assert!(std::time::Instant::now() < deadline, "node {node} keeps {log_ends:?}");
            tokio::task::yield_now().await;
        }
    }
    for shard in (0..SHARDS).map(ShardId) {
        assert_eq!(cluster.read(shard, "a").await.unwrap(), "1");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn served_state_ends_with_epoch() {
    let cluster = TestCluster::start(3, 4).await;
    cluster.write(SHARD, 1, &[("a", Some("1"))]).await;
    let (owner, old_state) = cluster.owner(SHARD).await;
    let committed = old_state.committed();
    cluster.leave(owner).await;
    until("another node serves", || cluster.served(SHARD).is_some_and(|(node, _)| node != owner)).await;
    until("nobody commits any more", || committed.has_changed().is_err()).await;
    assert!(matches!(old_state.get(WORKLOAD, b"a"), Err(StateError::NotServed)));
    assert!(matches!(old_state.scan(WORKLOAD, b"", None, ALL), Err(StateError::NotServed)));
    assert!(matches!(old_state.write(&batch(2, &[])).await, Err(BatchWriteError::NotServed)));
    assert_eq!(cluster.read(SHARD, "a").await.unwrap(), "1");
}
