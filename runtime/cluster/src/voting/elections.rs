//! Adjusts the timing of openraft's elections for a restarted leader and for a new sole voter.

use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::rt::WatchReceiver;

use crate::raft::voting_right::VotingRight;
use crate::raft::{Raft, RaftTiming};

/// Runs until Raft stops.
///
/// # Cancel safety
///
/// Elections may remain disabled.
pub(crate) async fn run(raft: Raft, timing: RaftTiming, voting_right: Arc<VotingRight>) {
    if voting_right.is_held() && !raft.runtime_config().is_elect_enabled() {
        // A restarted leader starts with elections disabled. openraft would give it only the random part of
        // the timeout to hear from its successor, and its campaign could depose that successor.
        tokio::time::sleep(Duration::from_millis(timing.election_max_ms + timing.election_min_ms)).await;
        raft.runtime_config().elect(true);
    }
    let mut metrics = raft.server_metrics();
    loop {
        // A leader that hands over the only vote keeps sending heartbeats, so its successor would never time
        // out.
        let wait = metrics.wait_until(|metrics| {
            metrics.state == ServerState::Follower
                && metrics.vote.leader_id.node_id != metrics.id
                && metrics.membership_config.voter_ids().eq([metrics.id])
                && voting_right.is_held()
        });
        if wait.await.is_err() || raft.trigger().elect(false).await.is_err() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(timing.heartbeat_ms)).await;
    }
}
