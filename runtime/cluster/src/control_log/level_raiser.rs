//! Leader task that raises the cluster's format level once every member has confirmed support for a higher
//! one.

use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use shardloom_sharding::ids::NodeId;

use crate::control_log::builds::{BuildFetcher, MemberBuild};
use crate::control_log::writer::with_timestamp;
use crate::formats::highest;
use crate::raft::{Raft, SharedAppliedState};
use shardloom_control::level::FormatLevel;
use shardloom_control::operations::RaiseLevel;
use shardloom_control::{Author, ControlCommand};

/// Log filters refer to this target, so it does not follow the module path.
const LOG_TARGET: &str = "shardloom_cluster::control_log::raising";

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
        let mut tick = tokio::time::interval(CHECK_INTERVAL);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tick.tick().await;
            let is_leader = self.raft.metrics().borrow().state == ServerState::Leader;
            let active = self.applied.read().level();
            if is_leader
                && active < highest()
                && tokio::time::timeout(RAISE_TIMEOUT, self.try_raise(active)).await.is_err()
            {
                tracing::warn!(target: LOG_TARGET, "timed out raising the format level; retrying");
            }
        }
    }

    async fn try_raise(&self, active: FormatLevel) {
        let builds = self.builds.fetch_all().await;
        let Some(level) = highest_common_level(builds.values()).filter(|level| *level > active) else {
            return;
        };
        let proven_nodes = builds.into_keys().collect();
        let command =
            ControlCommand::RaiseLevel(RaiseLevel { level, proven: proven_nodes }).by(Author::Node(self.me));
        match self.raft.client_write(with_timestamp(command)).await.map(|response| response.data.outcome) {
            Ok(Ok(_)) => {
                tracing::info!(target: LOG_TARGET, %level, "raised the format level now that all nodes support it");
            }
            Ok(Err(rejection)) => {
                tracing::info!(target: LOG_TARGET, refused = %rejection, "cannot raise the format level")
            }
            Err(error) => tracing::info!(target: LOG_TARGET, %error, "cannot raise the format level"),
        }
    }
}

/// Returns the highest level that all of `builds` and this node support.
fn highest_common_level<'a>(
    builds: impl IntoIterator<Item = &'a MemberBuild> + Clone,
) -> Option<FormatLevel> {
    let reads = |level: &FormatLevel| builds.clone().into_iter().all(|build| build.supports(*level));
    (1..=highest().0).rev().map(FormatLevel).find(reads)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control_log::builds::Build;
    use shardloom_control::level::LEVEL;

    #[test]
    fn picks_highest_common_level() {
        let reported_build = |lowest, highest| {
            MemberBuild::Reported(Build {
                lowest: FormatLevel(lowest),
                highest: FormatLevel(highest),
                version: String::new(),
            })
        };
        let common = |builds: &[MemberBuild]| highest_common_level(builds);
        let (newest, newer_build) = (reported_build(1, LEVEL.0), reported_build(1, LEVEL.0 + 1));
        assert_eq!(common(&[newest.clone(), newest.clone()]), Some(LEVEL));
        assert_eq!(common(&[newest, newer_build]), Some(LEVEL));
        assert_eq!(common(&[reported_build(1, 2), reported_build(1, 3)]), Some(FormatLevel(2)));
        assert_eq!(common(&[reported_build(1, 2), reported_build(1, 1)]), Some(FormatLevel(1)));
        assert_eq!(
            common(&[reported_build(1, 2), MemberBuild::Unreachable]),
            None,
            "who is down is waited for"
        );
        assert_eq!(common(&[reported_build(1, 1), reported_build(2, 2)]), None);
    }
}
