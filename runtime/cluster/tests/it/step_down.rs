//! Leadership transfers while the control log is being written.

use shardloom_control::operations::Note;
use shardloom_control::{Author, ControlCommand};
use tokio::task::JoinSet;

use crate::test_cluster::{TestCluster, until};

/// The number of concurrent writers. Each writes as fast as it can, so an entry is always in flight.
const WRITERS: usize = 12;
/// The maximum number of elections per transfer. Voters may have received the old leader's last heartbeat
/// slightly later than its successor.
const TERMS_MAX: u64 = 3;

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn leader_steps_down_under_write_load() {
    let cluster = TestCluster::start(3, 8).await;
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let handle = cluster.handle(writer % 3);
        writers.spawn(async move {
            loop {
                let note = Note { what: "x".repeat(1_000), digest: None, refused: None };
                let _ = handle.write(ControlCommand::Note(note).by(Author::Token("test".into()))).await;
            }
        });
    }
    for round in 0..8 {
        until("a leader", || cluster.leader().is_some()).await;
        let (leader, term) = cluster.leader().unwrap();
        let successor = cluster.handle(leader).step_down().await;
        assert!(successor.is_ok(), "round {round}: {successor:?}");
        until("somebody to lead", || cluster.leader().is_some_and(|(_, now)| now > term)).await;
        let terms = cluster.leader().unwrap().1.0 - term.0;
        assert!(terms <= TERMS_MAX, "round {round}: {terms} elections");
    }
    writers.shutdown().await;
}
