//! Leader task that raises the cluster's format level: to the floor at once, and beyond it once every member
//! has confirmed its support.

use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::rt::WatchReceiver;
use shardloom_sharding::ids::NodeId;

use crate::control_log::builds::{BuildFetcher, MemberBuild};
use crate::control_log::writer::with_timestamp;
use crate::formats::highest;
use crate::raft::{Raft, SharedAppliedState};
use shardloom_control::level::{FormatLevel, LEVEL_FLOOR};
use shardloom_control::operations::RaiseLevel;
use shardloom_control::{Author, ControlCommand};

/// How often the leader checks whether the level can be raised. An operator who has just restarted the last
/// node is waiting for it.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time allowed for the entry to be applied before retrying.
const RAISE_TIMEOUT: Duration = Duration::from_secs(10);

/// Raises the format level while this node is the leader.
pub struct LevelRaiser {
    me: NodeId,
    raft: Raft,
    applied: Arc<SharedAppliedState>,
    builds: Arc<BuildFetcher>,
}

impl LevelRaiser {
    pub fn new(
        me: NodeId,
        raft: Raft,
        applied: Arc<SharedAppliedState>,
        builds: Arc<BuildFetcher>,
    ) -> LevelRaiser {
        LevelRaiser { me, raft, applied, builds }
    }

    /// Runs until the node stops.
    ///
    /// # Cancel safety
    ///
    /// An entry in flight may still be applied.
    pub async fn run(self) {
        let mut metrics = self.raft.metrics();
        // A new leader knows the level and the members only once it has applied an entry of its own term.
        while metrics
            .wait_until(|metrics| {
                metrics.state == ServerState::Leader
                    && metrics.last_applied.is_some_and(|last| last.leader_id.term == metrics.current_term)
            })
            .await
            .is_ok()
        {
            let active = self.applied.level();
            if active < highest()
                && tokio::time::timeout(RAISE_TIMEOUT, self.try_raise(active)).await.is_err()
            {
                tracing::warn!("timed out raising the format level; retrying");
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        // Raft has stopped, which another task reports.
        std::future::pending().await
    }

    async fn try_raise(&self, active: FormatLevel) {
        let builds = self.builds.fetch_all().await;
        let level = target_level(builds.values());
        if level <= active {
            return;
        }
        let proven_nodes = builds.into_keys().collect();
        let command =
            ControlCommand::RaiseLevel(RaiseLevel { level, proven: proven_nodes }).by(Author::Node(self.me));
        match self.raft.client_write(with_timestamp(command)).await.map(|response| response.data.outcome) {
            Ok(Ok(_)) => tracing::info!(%level, "raised the format level"),
            Ok(Err(rejection)) => tracing::info!(refused = %rejection, "cannot raise the format level"),
            Err(error) => tracing::info!(%error, "cannot raise the format level"),
        }
    }
}

/// Returns the highest level that all of `builds` and this node support. The floor needs no confirmation,
/// because the handshake rejects the builds below it.
fn target_level<'a>(builds: impl IntoIterator<Item = &'a MemberBuild> + Clone) -> FormatLevel {
    let reads = |level: &FormatLevel| builds.clone().into_iter().all(|build| build.supports(*level));
    (LEVEL_FLOOR.0..=highest().0).rev().map(FormatLevel).find(reads).unwrap_or(LEVEL_FLOOR)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control_log::builds::Build;
    use shardloom_control::level::{LEVEL, LEVEL_MIN};

    #[test]
    fn level_above_the_floor_needs_every_member() {
        let build =
            |highest| MemberBuild::Reported(Build { lowest: LEVEL_MIN, highest, version: String::new() });
        assert_eq!(target_level(&[build(LEVEL), build(LEVEL)]), LEVEL);
        assert_eq!(target_level(&[build(LEVEL), build(FormatLevel(LEVEL.0 + 1))]), LEVEL);
        assert_eq!(target_level(&[build(LEVEL), build(LEVEL_FLOOR)]), LEVEL_FLOOR);
        assert_eq!(target_level(&[build(LEVEL), MemberBuild::Unreachable]), LEVEL_FLOOR);
    }
}
