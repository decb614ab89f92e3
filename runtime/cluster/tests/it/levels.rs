//! The format level of a cluster whose nodes all run the same build.

use std::fs;

use shardloom_cluster::control_log::writer::WriteError;
use shardloom_control::ControlCommand;
use shardloom_control::level::{FormatLevel, LEVEL};
use shardloom_control::operations::RaiseLevel;

use crate::test_cluster::{TestCluster, until};

/// Waits until these nodes have applied the raise to this build's level.
async fn until_level(cluster: &TestCluster, nodes: &[usize]) {
    let is_at_level = |node: &usize| cluster.handle(*node).applied().read().level() == LEVEL;
    until("the cluster is at this build's level", || nodes.iter().all(is_at_level)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn level_rises_and_rejects_higher_commands() {
    let mut cluster = TestCluster::start(3, 8).await;
    until_level(&cluster, &[0, 1, 2]).await;
    for node in 0..3 {
        let raise_command =
            ControlCommand::RaiseLevel(RaiseLevel { level: FormatLevel(LEVEL.0 + 1), proven: Vec::new() });
        let error = cluster.handle(node).write(raise_command).await.unwrap_err();
        let WriteError::LevelAhead { needs, active, held_back_by } = &error else {
            panic!("refused otherwise: {error}")
        };
        assert_eq!((*needs, *active), (FormatLevel(LEVEL.0 + 1), LEVEL));
        for other in 0..3 {
            let expected = format!("node {} supports formats up to {LEVEL}", cluster.handle(other).me());
            assert!(held_back_by.contains(&expected), "{error}");
        }
    }
    let mark = fs::read_to_string(cluster.data(1).join("formats")).unwrap();
    assert_eq!(mark.trim(), LEVEL.0.to_string());
    cluster.kill(1).await;
    cluster.restart(1).await;
    until_level(&cluster, &[1]).await;
    cluster.wait_until_replicated().await;
}
