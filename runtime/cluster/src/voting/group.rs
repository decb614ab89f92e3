//! Maintains the Raft membership while this node is the leader. One, three or five members vote, and all
//! others follow the log as learners. [`voters`](crate::voting::voters) decides which changes to make.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::{ChangeMembers, EmptyNode};
use shardloom_sharding::ids::NodeId;

use crate::clock;
use crate::control_log::writer::with_timestamp;
use crate::membership::admission;
use crate::raft::Raft;
use crate::voting::observer::GroupObserver;
use crate::voting::step_down::LeadershipTransfer;
use crate::voting::voters::MembershipStep;
use shardloom_control::operations::DropToken;
use shardloom_control::{Author, ControlCommand};

/// How often the leader checks the Raft membership.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long a membership change may take before it is retried.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the voters stay unchanged after a node announces its shutdown. If all nodes shut down together,
/// they all keep their votes, so any majority of them can restart the cluster.
const SHUTDOWN_GATHER_WINDOW: Duration = Duration::from_millis(300);

/// Maintains the Raft membership while this node is the leader.
pub struct VoterReconciler {
    raft: Raft,
    observer: Arc<GroupObserver>,
    step_down: LeadershipTransfer,
    tokens: Arc<admission::JoinTokenTracker>,
}

impl VoterReconciler {
    pub fn new(
        raft: Raft,
        observer: Arc<GroupObserver>,
        step_down: LeadershipTransfer,
        tokens: Arc<admission::JoinTokenTracker>,
    ) -> VoterReconciler {
        VoterReconciler { raft, observer, step_down, tokens }
    }

    /// Runs for the lifetime of the node.
    ///
    /// # Cancel safety
    ///
    /// A membership change in progress continues on its own.
    pub async fn run(self) {
        let mut tick = tokio::time::interval(CHECK_INTERVAL);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tick.tick().await;
            let Some(group) = self.observer.observe() else { continue };
            let reconcile = async {
                if !self.observer.has_recent_shutdown(SHUTDOWN_GATHER_WINDOW) {
                    self.execute(group.next_step(), &group.voters).await;
                }
                self.drop_expired_tokens().await;
            };
            if tokio::time::timeout(CHANGE_TIMEOUT, reconcile).await.is_err() {
                tracing::warn!("Raft membership change timed out; retrying");
            }
        }
    }

    async fn execute(&self, step: MembershipStep, current_voters: &[BTreeSet<NodeId>]) {
        let result = match step {
            MembershipStep::Idle => return,
            MembershipStep::AddLearner(node) => {
                tracing::info!(%node, "adding Raft learner");
                self.raft.add_learner(node, EmptyNode::default(), false).await.map(drop)
            }
            MembershipStep::SetVoters(voters) => {
                // Complete an interrupted change first. openraft would add a third set of voters to it.
                let voters = match current_voters {
                    [_, .., pending] if !current_voters.contains(&voters) => pending.clone(),
                    _ => voters,
                };
                tracing::info!(?voters, "changing the voters");
                self.raft.change_membership(voters, true).await.map(drop)
            }
            MembershipStep::RemoveNodes(nodes) => {
                self.raft.change_membership(ChangeMembers::RemoveNodes(nodes), true).await.map(drop)
            }
            MembershipStep::StepDown => {
                if let Err(error) = self.step_down.transfer().await {
                    tracing::info!(%error, "leader is no longer a voter but could not step down");
                }
                return;
            }
        };
        if let Err(error) = result {
            tracing::info!(%error, "Raft membership change failed");
        }
    }

    async fn drop_expired_tokens(&self) {
        for token in self.tokens.expired(clock::now()) {
            let command = ControlCommand::DropToken(DropToken { token }).by(Author::Node(self.observer.me()));
            if let Err(error) = self.raft.client_write(with_timestamp(command)).await {
                tracing::debug!(%error, "cannot delete an expired token");
            }
        }
    }
}
