//! A readmitted node neither votes nor campaigns until it has applied the entry that readmitted it.
//!
//! The node has lost the record of its acknowledgements and its vote. The Raft group has removed it, but a
//! voter that was offline may not know that either. Together they could elect a leader that lacks committed
//! entries.
//!
//! The node must not campaign either. It rebuilds its log from the start or from a snapshot, and passes
//! through memberships in which it was still a voter. It may have been the only one, and a sole voter elects
//! itself immediately.
//!
//! The readmission entry (`UpdateMember` with the new disk) is written only after the Raft group has removed
//! the node. Any log with that entry has everything that the node had acknowledged, and every later
//! membership was assigned after the removal.
//!
//! A stale leader that does not know it was deposed is rejected, because the node adopts the vote of the
//! leader that readmitted it before it answers any request.

use std::sync::Arc;

use shardloom_sharding::ids::{DiskId, NodeId};

use crate::ClusterError;
use crate::blocking::blocking;
use crate::nodes::identity::SharedIdentity;
use crate::raft::voting_right::VotingRight;
use crate::raft::{Raft, SharedAppliedState};

/// Keeps a readmitted node out of elections until it may take part.
pub struct ElectionGate {
    me: NodeId,
    awaited_disk: DiskId,
    disk: DiskId,
    raft: Raft,
    applied: Arc<SharedAppliedState>,
    identity: SharedIdentity,
    voting_right: Arc<VotingRight>,
}

impl ElectionGate {
    /// Creates the gate for node `me`, which was readmitted with the disk `awaited_disk` and now has `disk`.
    /// `raft` must have been started with elections disabled.
    pub fn new(
        me: NodeId,
        awaited_disk: DiskId,
        disk: DiskId,
        raft: Raft,
        applied: Arc<SharedAppliedState>,
        identity: SharedIdentity,
        voting_right: Arc<VotingRight>,
    ) -> ElectionGate {
        ElectionGate { me, awaited_disk, disk, raft, applied, identity, voting_right }
    }

    /// Waits until the node may vote and campaign, and then enables both.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future is equivalent to a crash. The next start resumes the wait.
    pub async fn run(self) -> Result<(), ClusterError> {
        let mut index = self.applied.index();
        tracing::info!(
            node = %self.me,
            "voting and campaigning are disabled until this node's readmission appears in its Raft log"
        );
        loop {
            index.borrow_and_update();
            if self.is_readmission_applied() {
                break;
            }
            if index.changed().await.is_err() {
                return Ok(());
            }
        }
        self.voting_right.grant();
        self.raft.runtime_config().elect(true);
        tracing::info!(node = %self.me, "voting and campaigning are enabled again");
        let identity = self.identity.clone();
        match blocking(move || identity.lock().clear_pending_rejoin()).await {
            // The next start will wait for the same entry, and find it.
            Err(ClusterError::Db(error)) if error.is_no_space() => Ok(()),
            forgotten => forgotten,
        }
    }

    /// Returns whether the readmission entry has been applied. A later disk also counts, because it is
    /// recorded after the awaited one.
    fn is_readmission_applied(&self) -> bool {
        let applied = self.applied.read();
        let member = applied.control.as_ref().and_then(|state| state.members.get(&self.me));
        member.is_some_and(|member| [self.awaited_disk, self.disk].contains(&member.disk))
    }
}
