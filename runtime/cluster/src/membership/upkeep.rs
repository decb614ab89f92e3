//! Keeps a running member and the control log in sync. The node resubmits its record if the log's copy is out
//! of date. It also polls to detect its own removal, since a removed node no longer receives the log.

use std::sync::Arc;
use std::time::Duration;

use shardloom_sharding::ids::Boot;
use tokio::time::MissedTickBehavior;

use crate::ClusterError;
use crate::control_log::writer::ControlWriter;
use crate::nodes::join;
use crate::nodes::peers::Peers;
use crate::raft::SharedAppliedState;
use crate::shards::serving::ServingTable;
use shardloom_control::operations::UpdateMember;
use shardloom_control::{Author, ControlCommand, Member};

/// Interval between lease checks. The leader is queried after two consecutive checks without a lease. An
/// election takes less time, and a removed node is useless in the meantime.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Background task that maintains this node's membership. Without a lease, it asks the leader whether the
/// node is still a member. With a lease, it updates the node's record if there was no leader to report to at
/// startup. A new node has no lease until it has received the control log.
pub struct MembershipMonitor {
    member: Member,
    boot: Boot,
    peers: Arc<Peers>,
    serving: Arc<ServingTable>,
    applied: Arc<SharedAppliedState>,
    writer: ControlWriter,
}

impl MembershipMonitor {
    /// Creates the task for a node that started as `member` with `boot`.
    pub fn new(
        member: Member,
        boot: Boot,
        peers: Arc<Peers>,
        serving_table: Arc<ServingTable>,
        applied: Arc<SharedAppliedState>,
        writer: ControlWriter,
    ) -> MembershipMonitor {
        MembershipMonitor { member, boot, peers, serving: serving_table, applied, writer }
    }

    /// Runs while the node is a member, and then returns the reason that it must stop.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn run(&self) -> ClusterError {
        let mut tick = tokio::time::interval(CHECK_INTERVAL);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut lacked_lease = false;
        loop {
            tick.tick().await;
            let lacks_lease = !self.serving.lease_live();
            if lacks_lease && lacked_lease {
                match join::was_removed(&self.peers, &self.member, self.boot).await {
                    Ok(true) => return ClusterError::Removed { node: self.member.node },
                    Ok(false) => {}
                    Err(error) => return error,
                }
            }
            // Holding a lease proves that this is the only process that the leader knows under this ID.
            if !lacks_lease && !self.is_record_current() {
                self.update_record().await;
            }
            lacked_lease = lacks_lease;
        }
    }

    /// Returns whether the member record in the control log matches this node's configuration, or is absent.
    fn is_record_current(&self) -> bool {
        let applied = self.applied.read();
        let known_member = applied.control.as_ref().and_then(|state| state.members.get(&self.member.node));
        known_member.is_none_or(|known_member| {
            *known_member == Member { standing: known_member.standing, ..self.member.clone() }
        })
    }

    async fn update_record(&self) {
        let command = ControlCommand::UpdateMember(UpdateMember { member: self.member.clone() });
        match self.writer.write(command.by(Author::Node(self.member.node))).await.map(|reply| reply.outcome) {
            Ok(Ok(_)) => tracing::info!("updated this node's membership record to match its configuration"),
            Ok(Err(rejection)) => {
                tracing::warn!(refused = %rejection, "the cluster rejected the update to this node's membership record")
            }
            Err(error) => tracing::info!(%error, "cannot update this node's membership record; retrying"),
        }
    }
}
