//! Records in the control log when members stop or resume responding to the leader. These entries produce the
//! events that operators see.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use shardloom_control::ControlCommand;
use shardloom_control::operations::SetReachable;
use shardloom_sharding::ids::NodeId;
use tokio::time::{MissedTickBehavior, timeout};

use crate::raft::{Raft, SharedAppliedState};
use crate::voting::observer::GroupObserver;
use crate::voting::voters::{GroupView, NodeHealth};

/// How often the leader checks. A change is reported only after two consecutive checks agree, because brief
/// delays on a busy machine are not worth an event.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long writing an entry may take before the leader checks again.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// Reports which members are reachable, while this node is the leader.
pub(crate) struct ReachabilityReporter {
    raft: Raft,
    applied: Arc<SharedAppliedState>,
    observer: Arc<GroupObserver>,
}

impl ReachabilityReporter {
    /// Creates a reporter that writes to `raft` the changes that `observer` sees and `applied` does not
    /// reflect yet.
    pub(crate) fn new(
        raft: Raft,
        applied: Arc<SharedAppliedState>,
        observer: Arc<GroupObserver>,
    ) -> ReachabilityReporter {
        ReachabilityReporter { raft, applied, observer }
    }

    /// Runs for the lifetime of the node.
    ///
    /// # Cancel safety
    ///
    /// An entry that was being written may be in the log. It is not reported twice.
    pub(crate) async fn run(self) {
        let mut tick = tokio::time::interval(CHECK_INTERVAL);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut previous_changes = BTreeSet::new();
        loop {
            tick.tick().await;
            let changes = self.observer.observe().map(|group| self.changed(&group)).unwrap_or_default();
            for (node, reachable) in changes.intersection(&previous_changes).copied() {
                let command = ControlCommand::SetReachable(SetReachable { node, reachable });
                // Without a majority the write never completes. A later check then reports the change.
                match timeout(WRITE_TIMEOUT, self.raft.client_write(command)).await {
                    Ok(Ok(_)) => {}
                    Ok(Err(error)) => {
                        tracing::debug!(%node, reachable, %error, "cannot record reachability change")
                    }
                    Err(_) => tracing::debug!(%node, reachable, "timed out recording reachability change"),
                }
            }
            previous_changes = changes;
        }
    }

    /// Returns the nodes whose reachability differs from the control state, each with whether it is reachable
    /// now.
    fn changed(&self, group: &GroupView) -> BTreeSet<(NodeId, bool)> {
        let applied = self.applied.read();
        let Some(state) = applied.control.as_ref() else {
            return BTreeSet::new();
        };
        let known_peers = group.peers.iter().filter(|peer| {
            // A node that has only just joined is not in the group yet.
            group.nodes.contains(&peer.node) && state.members.contains_key(&peer.node)
        });
        let observations =
            known_peers.map(|peer| (peer.node, matches!(peer.health, NodeHealth::Steady | NodeHealth::Up)));
        observations.filter(|(node, reachable)| *reachable == state.unreachable.contains(node)).collect()
    }
}
