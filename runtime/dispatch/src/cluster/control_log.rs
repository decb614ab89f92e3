//! Writes to the control log. Each write requires an [`AuthorizedAction`], so that the audit log records its
//! author.

use std::time::Duration;

use futures::future::join_all;
use shardloom_cluster::certificates::RotateError;
use shardloom_cluster::control_log::writer::WriteError;
use shardloom_cluster::voting::step_down::StepDownError;
use shardloom_cluster::{CreateTokenError, clock};
use shardloom_control::operations::Note;
use shardloom_control::{ControlCommand, ControlOutcome, ControlRejection, ControlReply};
use shardloom_protocol::call::Executed;
use shardloom_protocol::digest::Digest;
use shardloom_protocol::peer::rpc;
use shardloom_sharding::ids::NodeId;
use shardloom_transport::TrafficClass;
use tokio::time::{Instant, timeout_at};

use super::ClusterClient;
use crate::access::AuthorizedAction;
use crate::problem::{Code, Problem};

/// The delay before retrying a node that did not reply.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// A control log entry that has been applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppliedEntry {
    pub index: u64,
    pub outcome: ControlOutcome,
}

/// Why a [`ControlCommand`] was not applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ControlError {
    /// There is no leader, so nothing was written.
    #[error("the cluster has no leader")]
    NoLeader,
    /// A concurrent deploy or similar change to the workload won. Nothing changed.
    #[error("the deployed version of {name} was changed concurrently: try again")]
    Conflict { name: String },
    /// The workload does not exist. Nothing changed.
    #[error("workload {name:?} not found")]
    UnknownWorkload { name: String },
    /// The cluster's state forbids the command, for example an unknown node or a removal that would orphan
    /// data. Nothing changed.
    #[error("{0}")]
    Rejected(String),
    /// The command may or may not have been applied.
    #[error("the command may or may not have been applied: {0}")]
    Unknown(String),
}

impl From<ControlRejection> for ControlError {
    fn from(rejection: ControlRejection) -> ControlError {
        match rejection {
            ControlRejection::DeployConflict { name, .. } => ControlError::Conflict { name },
            ControlRejection::UnknownWorkload { name } => ControlError::UnknownWorkload { name },
            rejection => ControlError::Rejected(rejection.to_string()),
        }
    }
}

impl From<WriteError> for ControlError {
    fn from(error: WriteError) -> ControlError {
        match error {
            WriteError::NoLeader | WriteError::NotLeader { .. } => ControlError::NoLeader,
            ahead @ WriteError::LevelAhead { .. } => ControlError::Rejected(ahead.to_string()),
            WriteError::Unknown(reason) => ControlError::Unknown(reason),
        }
    }
}

impl From<ControlError> for Problem {
    fn from(error: ControlError) -> Problem {
        let (code, executed) = match &error {
            ControlError::NoLeader => (Code::NoLeader, Executed::No),
            ControlError::Conflict { .. } => (Code::DeployConflict, Executed::No),
            ControlError::UnknownWorkload { .. } => (Code::UnknownWorkload, Executed::No),
            ControlError::Rejected(_) => (Code::Refused, Executed::No),
            ControlError::Unknown(_) => (Code::Internal, Executed::Unknown),
        };
        Problem::new(code, error.to_string()).executed(executed)
    }
}

impl ClusterClient {
    /// Writes a command through the leader, and waits until this node has applied it.
    pub async fn write(
        &self,
        authorization: &AuthorizedAction,
        command: ControlCommand,
    ) -> Result<AppliedEntry, ControlError> {
        to_applied_entry(Box::pin(self.handle.write(command.by(authorization.author()))).await?)
    }

    /// Writes a command, and waits until no node acts on the earlier state. A lagging node is not an error.
    pub async fn write_and_await_all_nodes(
        &self,
        authorization: &AuthorizedAction,
        command: ControlCommand,
    ) -> Result<AppliedEntry, Problem> {
        let receipt = self.write(authorization, command).await?;
        self.await_applied(receipt.index).await;
        Ok(receipt)
    }

    /// Adds an audit record for an action that has no log entry of its own, with the reason if it was
    /// rejected. The action is already complete, so a failure to record it is only logged.
    pub async fn record_audit(
        &self,
        authorized: &AuthorizedAction,
        action: String,
        digest: Option<Digest>,
        rejection: Option<String>,
    ) {
        let note = ControlCommand::Note(Note { what: action.clone(), digest, refused: rejection });
        match self.write(authorized, note).await {
            Ok(_) | Err(ControlError::Rejected(_)) => {}
            Err(error) => {
                tracing::warn!(by = %authorized.author(), what = action, %error, "failed to write audit log entry")
            }
        }
    }

    /// Waits until every node has applied an entry of the control log, or has lost its lease.
    pub async fn await_applied(&self, index: u64) {
        let view = self.view();
        let wait = view.lease_expiry_wait;
        let deadline = Instant::now() + wait;
        let wait_ms = u32::try_from(wait.as_millis()).unwrap_or(u32::MAX);
        let recently_unreachable = |node: &NodeId| {
            view.unreachable_since
                .get(node)
                .is_some_and(|since| clock::now().since(*since) < view.lease_expiry_wait)
        };
        let members = view.members.iter().filter(|(node, member)| member.live || recently_unreachable(node));
        let other_nodes = members.map(|(node, _)| *node).filter(|node| *node != view.this_node);
        let wait_for_node = |node| async move {
            loop {
                let request = rpc::AwaitApplied { index, wait_ms };
                match self.rpc(node, TrafficClass::Control, request, deadline).await {
                    Ok(applied) if applied >= index => return,
                    _ => tokio::time::sleep(RETRY_DELAY).await,
                }
            }
        };
        let local_apply = self.view_when(|view| view.applied >= index, deadline);
        let _ = timeout_at(
            deadline,
            futures::future::join(local_apply, join_all(other_nodes.map(wait_for_node))),
        )
        .await;
    }

    /// Creates a join token that is valid for `ttl`, and returns its text. The control log stores only its
    /// digest.
    pub async fn create_token(
        &self,
        authorization: &AuthorizedAction,
        ttl: Duration,
    ) -> Result<String, ControlError> {
        match self.handle.create_token(authorization.author(), ttl).await {
            Ok(token) => Ok(token.to_string()),
            Err(CreateTokenError::Write(error)) => Err(error.into()),
            Err(error) => Err(ControlError::Rejected(error.to_string())),
        }
    }

    /// Starts replacing all nodes' certificates under a new authority. Returns the index of the log entry.
    pub async fn rotate_certificates(&self, authorization: &AuthorizedAction) -> Result<u64, ControlError> {
        match self.handle.rotate_certificates(authorization.author()).await {
            Ok(reply) => Ok(to_applied_entry(reply)?.index),
            Err(RotateError::Write(error)) => Err(error.into()),
            Err(RotateError::CreateCa(reason)) => Err(ControlError::Rejected(reason)),
        }
    }

    /// Makes the leader step down, and returns the new leader. Fails if there is no leader or no other node
    /// can lead.
    pub async fn step_down(&self) -> Result<NodeId, ControlError> {
        self.handle.step_down().await.map_err(|error| match error {
            StepDownError::NoLeader => ControlError::NoLeader,
            error => ControlError::Rejected(error.to_string()),
        })
    }
}

fn to_applied_entry(ControlReply { index, outcome }: ControlReply) -> Result<AppliedEntry, ControlError> {
    Ok(AppliedEntry { index, outcome: outcome? })
}
