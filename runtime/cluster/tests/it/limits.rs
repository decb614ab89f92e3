//! Accepted input never stops a node: the limits of the store, and recovery of the control snapshot.

use std::collections::{BTreeMap, BTreeSet};

use shardloom_cluster::ControlLimits;
use shardloom_control::access::{ACCESS_NAME_BYTES_MAX, ACCESS_TOKENS_MAX};
use shardloom_control::level::LEVEL;
use shardloom_control::operations::{ChangeSecrets, CreateAccessToken, Note, RemoveWorkload};
use shardloom_control::versions::VERSIONS_RETAINED_MAX;
use shardloom_control::{ControlCommand, Labels, SealedValue, TokenRole};
use shardloom_protocol::batch::WriteBatch;
use shardloom_protocol::digest::Digest;
use shardloom_protocol::workload::WorkloadSpec;
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::protocol::timing::Timing;

use crate::snapshots::eager;
use crate::test_cluster::{TestCluster, batch, until};

const SHARD: ShardId = ShardId(0);

/// Starts a single node that takes snapshots often.
async fn start(limits: ControlLimits) -> TestCluster {
    let mut cluster = TestCluster::start_with(1, 2, Timing::DEFAULT, eager()).await;
    until("the newest level", || cluster.handle(0).applied().level() == LEVEL).await;
    cluster.close(0).await;
    (cluster.limits, cluster.raft.snapshot_every) = (limits, 100);
    cluster.restart(0).await;
    cluster.wait_until_served().await;
    cluster
}

async fn write(cluster: &TestCluster, command: ControlCommand) -> Result<u64, String> {
    let reply = cluster.handle(0).write(command).await.unwrap();
    reply.outcome.map(|_| reply.index).map_err(|rejection| rejection.to_string())
}

fn name(number: u64) -> String {
    format!("{number:0128}")
}

async fn deploy(cluster: &TestCluster, number: u64, config_bytes: usize) -> Result<u64, String> {
    let (name, handle) = (name(number), cluster.handle(0));
    let replaced_activation = {
        let applied = handle.applied().read();
        applied.control.as_ref().unwrap().workloads.get(&name).map_or(0, |workload| workload.activation)
    };
    let config = BTreeMap::from([("rules".to_owned(), "x".repeat(config_bytes))]);
    let spec = WorkloadSpec { config, ..WorkloadSpec::new(Digest([1; 32])) };
    write(cluster, ControlCommand::deploy(name, spec, replaced_activation, Labels::new())).await
}

/// Enough entries for a snapshot, and for a purge of the log before them.
const PURGE_ENTRIES: usize = 700;

async fn write_notes(cluster: &TestCluster, count: usize) {
    for _ in 0..count {
        let note = Note { what: "filler".into(), digest: None, refused: None };
        write(cluster, ControlCommand::Note(note)).await.unwrap();
    }
}

/// With `SHARDLOOM_FULL_LIMITS=1` it fills the default limits, which takes many minutes.
#[tokio::test(flavor = "multi_thread")]
async fn full_cluster_restarts_and_serves() {
    let limits = match std::env::var_os("SHARDLOOM_FULL_LIMITS") {
        Some(_) => ControlLimits { members_max: 3, ..ControlLimits::default() },
        None => ControlLimits { state_bytes_max: 2 << 20, workloads_max: 500, members_max: 3 },
    };
    let mut cluster = start(limits).await;
    let (_, state) = cluster.owner(SHARD).await;
    for number in 0..limits.workloads_max {
        deploy(&cluster, number, 0).await.unwrap();
        let row = batch(number.into(), &[("k", Some("v"))]);
        state.write(&WriteBatch { workload: name(number), ..row }).await.unwrap();
    }
    drop(state);
    assert!(deploy(&cluster, limits.workloads_max, 0).await.unwrap_err().contains("workloads_max"));

    'fill: for number in 0.. {
        let set = BTreeMap::from([("key".to_owned(), SealedValue { key: number, bytes: vec![7; 65_000] })]);
        let secrets = ChangeSecrets { workload: name(number), set, remove: BTreeSet::new() };
        let mut write_result = write(&cluster, ControlCommand::ChangeSecrets(Box::new(secrets))).await;
        for _ in 0..VERSIONS_RETAINED_MAX {
            if let Err(reason) = write_result {
                assert!(reason.contains("control_state_bytes_max"), "{reason}");
                break 'fill;
            }
            write_result = deploy(&cluster, number, 65_000).await;
        }
    }
    // A full state still accepts tokens and members, and deploys that do not enlarge it.
    deploy(&cluster, 0, 65_000).await.unwrap();
    for number in 1..=ACCESS_TOKENS_MAX {
        let (name, digest) =
            (format!("t{number:0width$}", width = ACCESS_NAME_BYTES_MAX - 1), Digest([number as u8; 32]));
        let token = CreateAccessToken { name, role: TokenRole::Reader, digest };
        let write_result = write(&cluster, ControlCommand::CreateAccessToken(token)).await;
        assert_eq!(write_result.is_ok(), number < ACCESS_TOKENS_MAX, "{write_result:?}");
    }
    write_notes(&cluster, PURGE_ENTRIES).await;
    cluster.add_node().await;
    cluster.add_node().await;
    cluster.wait_until_replicated().await;

    for node in 0..3 {
        cluster.kill(node).await;
    }
    cluster.restart_all().await;
    cluster.wait_until_replicated().await;
    // This node has received both the control state and the shard as snapshots.
    cluster.move_all_shards_to(2).await;
    cluster.write(SHARD, u128::MAX, &[("after", Some("restart"))]).await;
    let (_, state) = cluster.owner(SHARD).await;
    for name in (0..limits.workloads_max).map(name) {
        assert_eq!((state.get(&name, b"k").unwrap(), state.bytes(&name)), (Some("v".into()), 2));
    }
    assert_eq!(cluster.handle(2).stats().control.workloads, limits.workloads_max);
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_state_starts_and_shrinks() {
    let mut cluster = start(ControlLimits { state_bytes_max: 128 << 20, ..ControlLimits::default() }).await;
    for number in 0..35 {
        deploy(&cluster, number, 2_000_000).await.unwrap();
    }
    write_notes(&cluster, 100).await;
    let db_size = || std::fs::metadata(cluster.data(0).join("raft.db/db")).unwrap().len();
    until("the snapshot is stored", || db_size() > 64 << 20).await;
    cluster.close(0).await;
    cluster.limits = ControlLimits::default();
    cluster.restart(0).await;
    cluster.write(SHARD, 1, &[("key", Some("value"))]).await;
    until("the state is measured", || cluster.handle(0).stats().control.state_bytes > 64 << 20).await;
    assert!(deploy(&cluster, 35, 0).await.unwrap_err().contains("control_state_bytes_max"));
    for number in 0..2 {
        write(&cluster, ControlCommand::RemoveWorkload(RemoveWorkload { name: name(number) })).await.unwrap();
    }
    deploy(&cluster, 35, 0).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_snapshot_is_fetched_from_peer() {
    let mut cluster = start(ControlLimits::default()).await;
    deploy(&cluster, 0, 10).await.unwrap();
    write_notes(&cluster, PURGE_ENTRIES).await;
    cluster.add_node().await;
    cluster.add_node().await;
    cluster.wait_until_replicated().await;
    cluster.write(SHARD, 1, &[("key", Some("value"))]).await;

    cluster.close(2).await;
    let file = cluster.data(2).join("raft.db/db");
    let mut bytes = std::fs::read(&file).unwrap();
    let magics: Vec<usize> =
        (0..bytes.len()).filter(|offset| bytes[*offset..].starts_with(b"SLcs")).collect();
    assert!(!magics.is_empty(), "the node has no snapshot");
    magics.into_iter().for_each(|offset| bytes[offset + 20] ^= 16);
    std::fs::write(&file, bytes).unwrap();
    std::fs::remove_file(file.with_file_name("copy")).unwrap();

    cluster.restart(2).await;
    assert_eq!(cluster.handle(2).stats().control.workloads, 1);
    assert!(!cluster.data(2).join("wal.damaged-1").exists(), "the node keeps its replicas");
    cluster.wait_until_replicated().await;
    cluster.move_all_shards_to(2).await;
    assert_eq!(cluster.read(SHARD, "key").await.unwrap(), "value");
}
