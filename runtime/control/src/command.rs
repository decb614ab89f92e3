//! The entries of the control log.

mod change_release;
mod replace_function;

use serde::{Deserialize, Serialize};
use shardloom_protocol::workload::WorkloadSpec;
use shardloom_sharding::ids::NodeId;

pub use self::change_release::{ChangeRelease, ReleaseChange, describe_running_canary};
pub use self::replace_function::ReplaceFunction;
use crate::audit;
use crate::author::Author;
use crate::certificates::CertificateChange;
use crate::exclusions::Labels;
use crate::level::FormatLevel;
use crate::member::JoinMember;
use crate::operation::{ApplyContext, AuditSummary, Operation};
use crate::operations::{ReshardStep, SetPool, *};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::restores::RestoreChange;
use crate::state::ControlState;

/// An entry of the control log, which holds one [operation](crate::operations). Variants are encoded by
/// position, so add new ones only at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "commands are few, and none is on the path of a call")]
pub enum ControlCommand {
    Found(Box<BootstrapConfig>),
    AddMember(AddMember),
    UpdateMember(UpdateMember),
    SetStanding(SetMemberStatus),
    RemoveMember(RemoveMember),
    CreateToken(CreateToken),
    DropToken(DropToken),
    Propose(Propose),
    Commit(Commit),
    DeployWorkload(DeployWorkload),
    RemoveWorkload(RemoveWorkload),
    SetWeigher(SetWeigher),
    UnsetWeigher,
    SetWeights(SetWeights),
    WeigherFailed(WeigherFailed),
    SetSettings(SetSettings),
    RepairShards(RepairShards),
    CreateAccessToken(CreateAccessToken),
    RevokeAccessToken(RevokeAccessToken),
    ChangeVersion(ChangeVersion),
    Audited(Box<AuditedCommand>),
    Note(Note),
    // Level 2.
    RaiseLevel(RaiseLevel),
    Certificates(Box<CertificateChange>),
    Quarantine(Quarantine),
    Release(Release),
    DeployOnLabels(DeployOnLabels),
    // Level 3.
    DeleteState(DeleteState),
    // Level 4.
    Restore(Box<RestoreChange>),
    BoundLeases(BoundLeases),
    Join(Box<JoinMember>),
    // Level 5.
    SetReachable(SetReachable),
    SetMovable(SetMovable),
    MoveKeys(Box<MoveKeys>),
    // Level 6.
    SetPaused(SetPaused),
    // Level 7.
    RetainMessages(RetainMessages),
    // Level 8.
    Decide(Decide),
    ChangeSecrets(Box<ChangeSecrets>),
    // Level 9.
    CreateLimitedToken(Box<CreateLimitedToken>),
    EndToken(EndToken),
    RetainForBackup(RetainForBackup),
    // Level 10.
    AdminStep(Box<AdminStep>),
    ReplaceFunction(Box<ReplaceFunction>),
    ConfigureWeigher(ConfigureWeigher),
    // Level 11.
    SetFence(SetFence),
    // Level 12.
    ChangeRelease(Box<ChangeRelease>),
    SetPool(SetPool),
    Reshard(Box<ReshardStep>),
}

impl ControlCommand {
    pub(crate) fn operation(&self) -> &dyn Operation {
        match self {
            ControlCommand::Found(bootstrap) => &**bootstrap,
            ControlCommand::AddMember(operation) => operation,
            ControlCommand::UpdateMember(operation) => operation,
            ControlCommand::SetStanding(operation) => operation,
            ControlCommand::RemoveMember(operation) => operation,
            ControlCommand::CreateToken(operation) => operation,
            ControlCommand::DropToken(operation) => operation,
            ControlCommand::Propose(operation) => operation,
            ControlCommand::Commit(operation) => operation,
            ControlCommand::DeployWorkload(operation) => operation,
            ControlCommand::RemoveWorkload(operation) => operation,
            ControlCommand::SetWeigher(operation) => operation,
            ControlCommand::UnsetWeigher => &UnsetWeigher,
            ControlCommand::SetWeights(operation) => operation,
            ControlCommand::WeigherFailed(operation) => operation,
            ControlCommand::SetSettings(operation) => operation,
            ControlCommand::RepairShards(operation) => operation,
            ControlCommand::CreateAccessToken(operation) => operation,
            ControlCommand::RevokeAccessToken(operation) => operation,
            ControlCommand::ChangeVersion(operation) => operation,
            ControlCommand::Audited(audited) => &**audited,
            ControlCommand::Note(operation) => operation,
            ControlCommand::RaiseLevel(operation) => operation,
            ControlCommand::Certificates(change) => &**change,
            ControlCommand::Quarantine(operation) => operation,
            ControlCommand::Release(operation) => operation,
            ControlCommand::DeployOnLabels(operation) => operation,
            ControlCommand::DeleteState(operation) => operation,
            ControlCommand::Restore(change) => &**change,
            ControlCommand::BoundLeases(operation) => operation,
            ControlCommand::Join(join) => &**join,
            ControlCommand::SetReachable(operation) => operation,
            ControlCommand::SetMovable(operation) => operation,
            ControlCommand::MoveKeys(operation) => &**operation,
            ControlCommand::SetPaused(operation) => operation,
            ControlCommand::RetainMessages(operation) => operation,
            ControlCommand::Decide(operation) => operation,
            ControlCommand::ChangeSecrets(operation) => &**operation,
            ControlCommand::CreateLimitedToken(operation) => &**operation,
            ControlCommand::EndToken(operation) => operation,
            ControlCommand::RetainForBackup(operation) => operation,
            ControlCommand::AdminStep(step) => &**step,
            ControlCommand::ReplaceFunction(step) => &**step,
            ControlCommand::ConfigureWeigher(operation) => operation,
            ControlCommand::SetFence(operation) => operation,
            ControlCommand::ChangeRelease(operation) => &**operation,
            ControlCommand::SetPool(operation) => operation,
            ControlCommand::Reshard(step) => &**step,
        }
    }

    /// Returns the format level that the command requires. Every node must support that level before the
    /// command is written.
    pub fn level(&self) -> FormatLevel {
        self.operation().level()
    }

    /// Wraps the command with its author, for the audit log. The leader adds the time when it writes the
    /// entry.
    #[must_use]
    pub fn by(self, author: Author) -> ControlCommand {
        ControlCommand::Audited(Box::new(AuditedCommand { by: author, at_unix_ms: 0, command: self }))
    }

    /// Returns the entry to write in place of this command if it exceeds a limit. That entry changes only the
    /// audit log, and its outcome is a rejection with `reason`.
    #[must_use]
    pub fn rejected(self, reason: String) -> ControlCommand {
        if let ControlCommand::Audited(audited) = self {
            return audited.command.rejected(reason).by(audited.by);
        }
        let (summary, digest) =
            self.operation().audit_summary().unwrap_or_else(|| ("write an entry".into(), None));
        ControlCommand::Note(Note { what: audit::truncate(summary), digest, refused: Some(reason) })
    }

    /// Returns the command that deploys a workload. `replaced_activation` is the workload's current
    /// activation, or 0 if it is not deployed.
    pub fn deploy(
        name: String,
        spec: WorkloadSpec,
        replaced_activation: u64,
        labels: Labels,
    ) -> ControlCommand {
        if labels.is_empty() {
            // Every format level supports this variant.
            return ControlCommand::DeployWorkload(DeployWorkload {
                name,
                spec,
                replaces: replaced_activation,
            });
        }
        ControlCommand::DeployOnLabels(DeployOnLabels {
            name,
            spec: Box::new(spec),
            replaces: replaced_activation,
            labels,
        })
    }

    /// Returns the member that this command removes, if any.
    pub fn removed_member(&self) -> Option<NodeId> {
        match self {
            ControlCommand::Audited(audited) => audited.command.removed_member(),
            ControlCommand::Decide(Decide { node, decision: Decision::Remove { .. }, .. }) => Some(*node),
            ControlCommand::RemoveMember(removal) => Some(removal.node),
            _ => None,
        }
    }
}

/// Raft's log messages include this text, so it omits the contents, which may be large or confidential.
impl std::fmt::Display for ControlCommand {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("control command")
    }
}

impl From<AdminStep> for ControlCommand {
    fn from(step: AdminStep) -> ControlCommand {
        ControlCommand::AdminStep(Box::new(step))
    }
}

/// A command with the author and time that the audit log records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditedCommand {
    pub by: Author,
    /// The leader's wall-clock time when it wrote the entry, in milliseconds since 1970. For display only.
    pub at_unix_ms: u64,
    pub command: ControlCommand,
}

/// [`ControlState::apply`] unwraps the outer command first, so this is reached only for a nested one, which
/// is malformed.
impl Operation for AuditedCommand {
    fn level(&self) -> FormatLevel {
        self.command.level()
    }

    fn apply(
        &self,
        _state: &mut ControlState,
        _context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        Err(ControlRejection::Malformed { reason: "nested audit entry".into() })
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        None
    }
}

/// A deploy or rollback that maps a workload's keys to different shards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveKeys {
    /// The index of the entry that marked the workload as movable, before its shards were checked to hold no
    /// state for it.
    pub movable_since: u64,
    /// The deploy or rollback.
    pub change: ControlCommand,
}

impl Operation for MoveKeys {
    fn level(&self) -> FormatLevel {
        self.change.level().max(FormatLevel(5))
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        if matches!(self.change, ControlCommand::MoveKeys(_) | ControlCommand::Audited(_)) {
            return Err(ControlRejection::Malformed { reason: "invalid nested entry in a key move".into() });
        }
        context.movable_since = Some(self.movable_since);
        self.change.operation().apply(state, context)
    }

    fn workload(&self) -> Option<&str> {
        self.change.operation().workload()
    }

    fn changes_access(&self) -> bool {
        self.change.operation().changes_access()
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        self.change.operation().audit_summary()
    }
}
