//! The entries of the control log, and the state machine that applies them. This crate is pure: it uses no
//! clock, I/O, randomness or tasks, and knows nothing about Raft, the network or HTTP.
//!
//! In reading order:
//!
//! - [`operations`]: one file per operation, with its validation, effect, event and audit summary.
//!   [`ControlCommand`] lists them all in wire order.
//! - [`ControlState`]: the replicated state, and the code that applies an entry.
//! - [`level`]: format levels, which determine the formats that nodes can read.
//! - The parts of the state: members ([`member`]), workloads ([`versions`]), [`releases`], [`exclusions`],
//!   [`certificates`], [`admin_operations`], [`restores`], [`settings`], and API [`access`].
//! - Records for operators: [`events`], the [`audit`] log, and the [`history`] of each shard.

pub mod access;
mod access_rules;
pub mod admin_operations;
mod apply;
pub mod audit;
mod author;
mod bootstrap;
pub mod certificates;
mod command;
mod constraints;
mod erasures;
pub mod events;
pub mod exclusions;
mod fences;
pub mod history;
pub mod legacy;
pub mod level;
pub mod member;
mod members;
mod operation;
pub mod operations;
mod outcome;
pub mod releases;
pub mod restores;
mod rotation;
mod saved_workloads;
pub mod secrets;
pub mod settings;
mod state;
mod token_limits;
pub mod versions;
mod weigher;
mod workloads;

pub use access::{AccessError, AccessToken, AccessTokens, TokenRole};
pub use audit::{AuditEntry, AuditLog};
pub use author::Author;
pub use bootstrap::{BootstrapConfig, JoinPolicy};
pub use certificates::{CertificateAuthority, CertificateChange, Certificates, Rotation, RotationPhase};
pub use command::{
    AuditedCommand, ChangeRelease, ControlCommand, MoveKeys, ReleaseChange, ReplaceFunction,
    describe_running_canary,
};
pub use erasures::{Erasures, numbered_namespace, workload_of_namespace};
pub use events::{Event, EventPage, EventRing, ShardMove, ShardRange};
pub use exclusions::{Exclusions, Labels, LabelsError, QuarantineError, QuarantineRecord, RequiredLabel};
pub use fences::Fences;
pub use history::{AbsenceReason, ChangeReason, EpochChange, ShardHistory};
pub use level::FormatLevel;
pub use member::{Addresses, JoinCredentials, JoinMember, JoinRecords, Member, MembershipState};
pub use outcome::{ControlOutcome, ControlRejection, ControlReply};
pub use restores::{Restore, RestoreChange, RestoreError, Restores};
pub use secrets::{SealedValue, Secret, Secrets, WorkloadSecrets};
pub use settings::{Setting, SettingError, SettingUnit, Settings};
pub use state::{ChangedShards, ControlState};
pub use token_limits::{ParsePatternError, TokenLimits, WorkloadPattern};
pub use versions::{
    Canary, FunctionLock, VersionChange, VersionError, Workload, WorkloadVersion, check_canary,
};
pub use weigher::{WeigherConfig, WeigherState};
