//! Writes to the control log from any node. Followers forward writes to the leader.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::rt::WatchReceiver;
use serde::{Deserialize, Serialize};
use shardloom_protocol::envelope::{self, MessageKind};
use shardloom_sharding::ids::NodeId;
use shardloom_transport::Delivery;
use tokio::time::Instant;

use crate::clock;
use crate::control_log::builds::{self, BuildFetcher};
use crate::control_log::limits::{Quota, reject_if_oversized};
use crate::nodes::peers::Peers;
use crate::raft::{HeartbeatLedger, Raft, SharedAppliedState, WritePause};
use shardloom_control::level::FormatLevel;
use shardloom_control::{ControlCommand, ControlReply};

/// Time allowed for a write, including elections.
pub const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// Heartbeats that a quorum may miss before the leader rejects writes. Otherwise a write would commit when
/// the quorum returns, long after its client gave up. Two seconds with the default timing.
const HEARTBEATS_MISSED_MAX: u32 = 20;
/// The maximum time for the format level to rise once all nodes support a higher one. The leader checks every
/// second.
pub const LEVEL_RAISE_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between checks for a leader.
const LEADER_POLL: Duration = Duration::from_millis(50);

/// An error writing a command. Variants are encoded by position, so add new ones only at the end, and never
/// send them to a node that may not know them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum WriteError {
    /// There is no leader. Nothing was written.
    #[error("the cluster has no leader: a majority of the voters cannot be reached")]
    NoLeader,
    #[error("this node is not the leader")]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// The command may or may not have been committed.
    #[error("the change may or may not have been committed: {0}")]
    Unknown(String),
    /// The command requires a higher format level than the cluster has. Nothing was written.
    #[error(
        "this operation requires format {needs}, but the cluster stays at {active} until every \
         node reports support for a higher level{}: upgrade all nodes, wait a moment, and retry",
        format_blockers(held_back_by)
    )]
    LevelAhead {
        /// The required level.
        needs: FormatLevel,
        /// The cluster's current level.
        active: FormatLevel,
        /// The nodes that block the level, for display.
        held_back_by: String,
    },
}

fn format_blockers(held_back_by: &str) -> String {
    if held_back_by.is_empty() { String::new() } else { format!(" ({held_back_by})") }
}

/// Writes commands to the control log.
#[derive(Clone)]
pub struct ControlWriter {
    raft: Raft,
    pause: WritePause,
    peers: Arc<Peers>,
    applied: Arc<SharedAppliedState>,
    builds: Arc<BuildFetcher>,
    ledger: Arc<HeartbeatLedger>,
    quota: Arc<Quota>,
}

impl ControlWriter {
    /// Creates a writer that proposes to `raft` once `pause` is over, or forwards to the leader over `peers`.
    /// `builds` is consulted when a command requires a higher format level.
    pub fn new(
        raft: Raft,
        pause: WritePause,
        peers: Arc<Peers>,
        applied: Arc<SharedAppliedState>,
        builds: Arc<BuildFetcher>,
        ledger: Arc<HeartbeatLedger>,
        quota: Arc<Quota>,
    ) -> ControlWriter {
        ControlWriter { raft, pause, peers, applied, builds, ledger, quota }
    }

    /// Returns the limits that commands are checked against.
    pub fn quota(&self) -> &Arc<Quota> {
        &self.quota
    }

    /// Returns the leader, if known.
    pub fn leader(&self) -> Option<NodeId> {
        self.raft.metrics().borrow_watched().current_leader
    }

    /// Writes a command and waits until it is applied locally, so that this node's state reflects it.
    ///
    /// After [`WriteError::NoLeader`] or [`WriteError::LevelAhead`], nothing was written. After
    /// [`WriteError::Unknown`], the outcome is unknown.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the command may or may not be written.
    pub async fn write(&self, command: ControlCommand) -> Result<ControlReply, WriteError> {
        let deadline = Instant::now() + WRITE_TIMEOUT;
        // Check before forwarding, because a leader with an older build could not decode the command.
        self.check_level(&command).await?;
        let command = reject_if_oversized(command);
        loop {
            let result = match self.leader() {
                Some(leader) if leader == self.peers.me() => self.write_as_leader(command.clone()).await,
                Some(leader) => self.forward_to_leader(leader, &command, deadline).await,
                None => Err(WriteError::NoLeader),
            };
            match result {
                // A removed node no longer receives the log.
                Ok(reply) if command.removed_member() == Some(self.peers.me()) => return Ok(reply),
                Ok(reply) => {
                    self.wait_applied(reply.index, deadline).await?;
                    return Ok(reply);
                }
                Err(error @ (WriteError::Unknown(_) | WriteError::LevelAhead { .. })) => return Err(error),
                Err(_) if Instant::now() >= deadline => return Err(WriteError::NoLeader),
                Err(_) => tokio::time::sleep(LEADER_POLL).await,
            }
        }
    }

    /// Writes a command if this node is the leader. Audited commands are stamped with this node's wall clock.
    /// A command that exceeds a [limit](super::limits) is not written, and its outcome is a rejection.
    ///
    /// Fails like [`ControlWriter::write`], or with [`WriteError::NotLeader`] if another node is the leader.
    pub async fn write_as_leader(&self, command: ControlCommand) -> Result<ControlReply, WriteError> {
        self.check_level(&command).await?;
        // `admit` waits for earlier writes. It times out only if the leader has lost its quorum.
        let admit_result = tokio::time::timeout(WRITE_TIMEOUT, self.quota.admit(command)).await;
        let (command, _guard) = admit_result.map_err(|_| WriteError::NoLeader)?;
        self.pause.wait_until_resumed().await;
        if !self.has_recent_quorum() {
            return Err(WriteError::NoLeader);
        }
        match self.raft.client_write(with_timestamp(command)).await {
            Ok(response) => Ok(response.data),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => {
                Err(WriteError::NotLeader { leader: forward.leader_id })
            }
            // Another node may have a copy of the entry, and may still commit it.
            Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_))) => {
                Err(WriteError::Unknown("the leader changed while it was being written".into()))
            }
            Err(error) => Err(WriteError::Unknown(error.to_string())),
        }
    }

    /// Returns false if this node is the leader and no quorum has acknowledged it recently.
    fn has_recent_quorum(&self) -> bool {
        let (now, metrics) = (clock::now(), self.raft.metrics());
        let metrics = metrics.borrow_watched();
        if metrics.current_leader != Some(self.peers.me()) {
            // Leave it to Raft to report the leader.
            return true;
        }
        let voters = metrics.membership_config.membership().get_joint_config();
        let acked_at = self.ledger.quorum_sent_at(metrics.current_term, voters, now);
        let missed_max = Duration::from_millis(self.raft.config().heartbeat_interval) * HEARTBEATS_MISSED_MAX;
        acked_at.is_some_and(|sent_at| now.since(sent_at) <= missed_max)
    }

    /// Rejects a command that some node cannot read yet. The local state may be stale, but the level only
    /// rises, so this waits for the level if no node blocks it, as in a newly bootstrapped cluster.
    async fn check_level(&self, command: &ControlCommand) -> Result<(), WriteError> {
        let (required_level, deadline) = (command.level(), Instant::now() + LEVEL_RAISE_TIMEOUT);
        loop {
            let active = self.applied.read().level();
            if required_level <= active {
                return Ok(());
            }
            let held_back_by =
                builds::describe_blockers(&self.builds.fetch_all().await, required_level).join(", ");
            if !held_back_by.is_empty() || Instant::now() >= deadline {
                return Err(WriteError::LevelAhead { needs: required_level, active, held_back_by });
            }
            tokio::time::sleep(LEADER_POLL).await;
        }
    }

    async fn forward_to_leader(
        &self,
        leader: NodeId,
        command: &ControlCommand,
        deadline: Instant,
    ) -> Result<ControlReply, WriteError> {
        let unknown = |error: &dyn std::fmt::Display| WriteError::Unknown(error.to_string());
        let body = envelope::encode(MessageKind::Write, command).map_err(|error| unknown(&error))?;
        let remaining = deadline.saturating_duration_since(Instant::now());
        let reply = match self.peers.request_control(leader, body, remaining).await {
            Ok(reply) => reply,
            Err(error) if error.delivery() == Delivery::NotSent => return Err(WriteError::NoLeader),
            Err(error) => return Err(unknown(&error)),
        };
        envelope::decode::<Result<ControlReply, WriteError>>(MessageKind::WriteReply, &reply)
            .map_err(|error| unknown(&error))?
    }

    /// Handles a command forwarded by a node that considers this node the leader.
    pub async fn handle_request(&self, body: &Bytes) -> Result<Bytes, envelope::EnvelopeError> {
        let command = envelope::decode(MessageKind::Write, body)?;
        envelope::encode(MessageKind::WriteReply, &self.write_as_leader(command).await)
    }

    async fn wait_applied(&self, index: u64, deadline: Instant) -> Result<(), WriteError> {
        let mut applied = self.applied.index();
        let wait_result = tokio::time::timeout_at(deadline, applied.wait_for(|now| *now >= index)).await;
        match wait_result {
            Ok(Ok(_)) => Ok(()),
            _ => Err(WriteError::Unknown(format!(
                "Raft log entry {index} has not been applied on this node yet"
            ))),
        }
    }
}

/// Stamps an audited command with this node's wall clock. Called on the leader.
pub(crate) fn with_timestamp(mut command: ControlCommand) -> ControlCommand {
    if let ControlCommand::Audited(audited) = &mut command {
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        audited.at_unix_ms = u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX);
    }
    command
}

impl std::fmt::Debug for ControlWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Writer").field("leader", &self.leader()).finish_non_exhaustive()
    }
}
