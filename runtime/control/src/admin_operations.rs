//! The table of multi-step admin operations, and the workloads that they lock.
//!
//! An operation's id is the index of its first entry. Every later step names the operation, and is rejected
//! once it has ended. The table maintains two invariants:
//!
//! - No two running operations lock the same workload, and only an operation's own steps change a workload
//!   that it locks.
//! - No state is deleted or replaced while a backup is running. A backup takes no lock, so that an
//!   interrupted one blocks nothing. Instead, such an entry ends it as [`EndReason::Superseded`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::layout::Layout;
use shardloom_protocol::saved::SavedWorkload;

/// Maximum number of running operations that hold locks. An interrupted one stays until an operator resumes
/// or aborts it.
pub const LOCKING_OPERATIONS_MAX: usize = 64;
/// Maximum number of running backups. Starting another expires the one with the oldest renewal, which was
/// probably interrupted.
pub const BACKUPS_MAX: usize = 16;
/// Maximum size of an [`Invocation`]. This leaves room for a path of `PATH_MAX` and for row patterns.
pub const INVOCATION_BYTES_MAX: usize = 16 << 10;
/// Number of ended operations to retain, so that a late step is rejected with the reason.
const ENDED_MAX: usize = 32;
/// Maximum number of workload names in all retained operations but the newest. One restore can name
/// thousands.
const ENDED_NAMES_MAX: usize = 10_000;

/// The command line that started an operation. It is empty for clients that predate the table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invocation {
    /// The absolute path of the backup directory on the client's machine.
    pub directory: Option<String>,
    /// Further options that are needed to resume the operation.
    pub options: Vec<String>,
}

/// A multi-step admin operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdminOperation {
    /// The index of its first entry.
    pub id: u64,
    pub kind: OperationKind,
    /// The command line that started it.
    pub invocation: Invocation,
}

/// The type of an operation, with the data that its steps need.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationKind {
    /// Reads all state.
    Backup {
        /// A random number that the client chose.
        token: u64,
        /// The time at which it expires unless it is renewed, in milliseconds since 1970.
        until: u64,
    },
    /// Replaces state with that of a backup. Its id is also the number of the restore.
    Restore {
        /// The digest of the backup's manifest.
        backup: Digest,
        /// The restored workloads, or `None` for the whole cluster.
        workloads: Option<BTreeSet<String>>,
    },
    /// Converts a workload from shard scope to object scope.
    ToObjects(Box<Conversion>),
    /// Moves a workload to another layout. Requires level 12.
    Reshard(Arc<Reshard>),
}

/// The progress of `to-objects`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conversion {
    /// A random number that the client chose, and stored in its backup directory.
    pub token: u64,
    pub name: String,
    /// Whether its timers were paused at the start.
    pub was_paused: bool,
    /// Its versions at the start, which an abort deploys again. They are dropped when the operation ends.
    pub original: Option<SavedWorkload>,
    /// The number of the restore that writes the converted rows, once it has begun.
    pub restore: Option<u64>,
}

/// The reason why an operation ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EndReason {
    /// Its last step was applied.
    Completed,
    /// An operator or its client aborted it.
    Aborted,
    /// State was deleted or restored, or a layout was replaced, while the backup ran.
    Superseded,
    /// The client stopped renewing the backup.
    Expired,
}

/// An operation that has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedOperation {
    pub operation: AdminOperation,
    /// The index of the entry that ended it.
    pub index: u64,
    pub ending: EndReason,
}

/// The reason why an entry conflicts with the table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum OperationError {
    /// Another operation holds a lock.
    #[error(
        "{activity} (operation {id}). Wait for it to finish. If it was interrupted, run \
         `shardloom operations resume {id}` or `shardloom operations abort {id}`"
    )]
    Locked {
        /// The operation that holds the lock.
        id: u64,
        /// A description of that operation.
        activity: String,
    },
    /// The step belongs to an operation that is not running.
    #[error("operation {id} {}", describe(*.ending))]
    Stale {
        id: u64,
        /// Why it ended, if that is still known.
        ending: Option<EndReason>,
    },
    /// The client prepared the operation from state that has changed since.
    #[error(
        "{subject} was deployed, rolled back, deleted or restored after this command started; nothing was \
         changed. Check its state, and run the command again if it is still needed"
    )]
    Outdated {
        /// A workload's name, or "a workload".
        subject: String,
    },
    /// The step does not fit the operation, or exceeds a limit.
    #[error("{reason}")]
    Invalid { reason: String },
}

fn describe(end_reason: Option<EndReason>) -> &'static str {
    match end_reason {
        None => "is not running: list running operations with `shardloom operations`",
        Some(EndReason::Completed) => "has already completed",
        Some(EndReason::Aborted) => "was aborted",
        Some(EndReason::Superseded) => {
            "ended because state was deleted or restored, or a layout was replaced, while it ran"
        }
        Some(EndReason::Expired) => "expired because its client did not renew it in time",
    }
}

impl OperationKind {
    /// Returns the workloads that the operation names. A backup and a restore of the whole cluster name none.
    pub fn workloads(&self) -> Vec<&str> {
        match self {
            OperationKind::Backup { .. } => Vec::new(),
            OperationKind::Restore { workloads, .. } => {
                workloads.iter().flatten().map(String::as_str).collect()
            }
            OperationKind::ToObjects(conversion) => vec![&conversion.name],
            OperationKind::Reshard(reshard) => vec![&reshard.name],
        }
    }

    /// Returns the random number that the client chose, if this type of operation has one.
    pub fn token(&self) -> Option<u64> {
        match self {
            OperationKind::Backup { token, .. } => Some(*token),
            OperationKind::Restore { .. } | OperationKind::Reshard(_) => None,
            OperationKind::ToObjects(conversion) => Some(conversion.token),
        }
    }

    pub fn is_backup(&self) -> bool {
        matches!(self, OperationKind::Backup { .. })
    }

    fn locks(&self, name: &str) -> bool {
        match self {
            OperationKind::Backup { .. } => false,
            OperationKind::Restore { workloads, .. } => {
                workloads.as_ref().is_none_or(|all| all.contains(name))
            }
            OperationKind::ToObjects(conversion) => conversion.name == name,
            OperationKind::Reshard(reshard) => reshard.name == name,
        }
    }

    /// Returns whether both operations cannot run at the same time.
    pub(crate) fn conflicts_with(&self, other: &OperationKind) -> bool {
        match self {
            OperationKind::Restore { workloads: None, .. } => !other.is_backup(),
            // Each would wait for the messages that the other has parked.
            OperationKind::Reshard(_) if matches!(other, OperationKind::Reshard(_)) => true,
            _ => self.workloads().into_iter().any(|name| other.locks(name)),
        }
    }
}

impl AdminOperation {
    /// Returns the number of the restore that this operation is running.
    pub fn restore(&self) -> Option<u64> {
        match &self.kind {
            OperationKind::Backup { .. } | OperationKind::Reshard(_) => None,
            OperationKind::Restore { .. } => Some(self.id),
            OperationKind::ToObjects(conversion) => conversion.restore,
        }
    }

    /// Returns the error for an entry that this operation blocks.
    pub fn locked_error(&self) -> OperationError {
        const NAMES_LISTED_MAX: usize = 5;
        let names = self.kind.workloads();
        let mut name_list = names[..names.len().min(NAMES_LISTED_MAX)].join(", ");
        if names.len() > NAMES_LISTED_MAX {
            name_list.push_str(&format!(" and {} more", names.len() - NAMES_LISTED_MAX));
        }
        let activity = match &self.kind {
            OperationKind::Backup { .. } => "the cluster is being backed up".to_owned(),
            OperationKind::Restore { workloads: None, .. } => {
                "a backup is being restored into this cluster".to_owned()
            }
            OperationKind::Restore { .. } => format!("a backup is being restored into {name_list}"),
            OperationKind::ToObjects(_) => format!("{name_list} is being converted to objects"),
            OperationKind::Reshard(_) => {
                let reason = format!(
                    "{name_list} is being resharded (operation {}): retry when that has finished",
                    self.id
                );
                return OperationError::Invalid { reason };
            }
        };
        OperationError::Locked { id: self.id, activity }
    }
}

/// The running operations, and the most recent ended ones. Stored in its own snapshot section.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdminOperations {
    running: BTreeMap<u64, AdminOperation>,
    ended: VecDeque<EndedOperation>,
}

impl AdminOperations {
    /// Returns the running operations, oldest first.
    pub fn running(&self) -> impl Iterator<Item = &AdminOperation> {
        self.running.values()
    }

    /// Returns the most recent ended operations, in the order in which they ended.
    pub fn ended(&self) -> impl DoubleEndedIterator<Item = &EndedOperation> {
        self.ended.iter()
    }

    /// Returns the operation that a step names. Fails if it is not running.
    pub fn get(&self, id: u64) -> Result<&AdminOperation, OperationError> {
        self.running.get(&id).ok_or_else(|| OperationError::Stale { id, ending: self.end_reason(id) })
    }

    /// Returns the running operation with this token.
    pub fn by_token(&self, token: u64) -> Option<&AdminOperation> {
        self.running().find(|operation| operation.kind.token() == Some(token))
    }

    /// Returns the operation with this token that ended last, if it is still retained.
    pub(crate) fn ended_by_token(&self, token: u64) -> Option<&EndedOperation> {
        self.ended().rfind(|record| record.operation.kind.token() == Some(token))
    }

    /// Returns the operation whose restore is running.
    pub fn restoring(&self) -> Option<&AdminOperation> {
        self.running().find(|operation| operation.restore().is_some())
    }

    /// Returns the running reshard. There is at most one.
    pub fn reshard(&self) -> Option<&Arc<Reshard>> {
        self.running().find_map(|operation| match &operation.kind {
            OperationKind::Reshard(reshard) => Some(reshard),
            _ => None,
        })
    }

    /// Returns the workloads that conversions have undeployed, with the versions that they had.
    pub fn converting(&self) -> impl Iterator<Item = (&String, &SavedWorkload)> {
        self.running().filter_map(|operation| match &operation.kind {
            OperationKind::ToObjects(conversion) => Some((&conversion.name, conversion.original.as_ref()?)),
            _ => None,
        })
    }

    /// Returns the reason why an operation ended, if it is still retained.
    pub fn end_reason(&self, id: u64) -> Option<EndReason> {
        self.ended().find(|record| record.operation.id == id).map(|record| record.ending)
    }

    /// Returns the index at which a retained operation last released its lock on a workload, or 0.
    pub(crate) fn unlocked_at(&self, name: &str) -> u64 {
        self.ended().rev().find(|record| record.operation.kind.locks(name)).map_or(0, |record| record.index)
    }

    /// Checks that no operation locks a workload, so that an entry outside any operation may change it.
    pub fn check_unlocked(&self, name: &str) -> Result<(), OperationError> {
        let holder = self.running().find(|operation| operation.kind.locks(name));
        holder.map_or(Ok(()), |operation| Err(operation.locked_error()))
    }

    /// Checks that an operation may start.
    pub(crate) fn check_start(&self, kind: &OperationKind) -> Result<(), OperationError> {
        let blocks = |other: &&AdminOperation| match kind.is_backup() {
            true => other.restore().is_some(),
            false => kind.conflicts_with(&other.kind),
        };
        if let Some(holder) = self.running().find(blocks) {
            return Err(holder.locked_error());
        }
        let locking_count = self.running().filter(|other| !other.kind.is_backup()).count();
        if !kind.is_backup() && locking_count >= LOCKING_OPERATIONS_MAX {
            let reason = format!(
                "the limit of {LOCKING_OPERATIONS_MAX} running operations has been reached: list them with \
                 `shardloom operations`, then resume or abort some"
            );
            return Err(OperationError::Invalid { reason });
        }
        Ok(())
    }

    /// Adds an operation that has passed [`AdminOperations::check_start`].
    pub(crate) fn start(&mut self, operation: AdminOperation) {
        let deadlines = self.running().filter_map(|other| match other.kind {
            OperationKind::Backup { until, .. } => Some((until, other.id)),
            _ => None,
        });
        let deadlines: BTreeSet<(u64, u64)> = deadlines.collect();
        let is_full = operation.kind.is_backup() && deadlines.len() >= BACKUPS_MAX;
        if let Some((_, oldest)) = deadlines.first().filter(|_| is_full) {
            self.end(*oldest, operation.id, EndReason::Expired);
        }
        self.running.insert(operation.id, operation);
    }

    pub(crate) fn kind_mut(&mut self, id: u64) -> Option<&mut OperationKind> {
        self.running.get_mut(&id).map(|operation| &mut operation.kind)
    }

    /// Removes an operation without a record, because its outcome is unknown.
    pub(crate) fn forget(&mut self, id: u64) {
        self.running.remove(&id);
    }

    /// Marks a backup as completed if it was superseded or expired while its client stored it.
    pub(crate) fn complete_overtaken_backup(&mut self, id: u64) {
        for record in self.ended.iter_mut().filter(|record| record.operation.id == id) {
            if matches!(record.ending, EndReason::Superseded | EndReason::Expired) {
                record.ending = EndReason::Completed;
            }
        }
    }

    /// Ends an operation at the entry `index`, and releases its locks.
    pub(crate) fn end(&mut self, id: u64, index: u64, end_reason: EndReason) {
        let Some(mut operation) = self.running.remove(&id) else { return };
        if let OperationKind::ToObjects(conversion) = &mut operation.kind {
            conversion.original = None;
        }
        let names =
            |table: &Self| table.ended().map(|record| record.operation.kind.workloads().len()).sum::<usize>();
        while self.ended.len() >= ENDED_MAX || names(self) > ENDED_NAMES_MAX {
            self.ended.pop_front();
        }
        self.ended.push_back(EndedOperation { operation, index, ending: end_reason });
    }
}

/// The progress of a reshard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reshard {
    /// The index of its first entry. It also names the namespace in which the copy stages rows.
    pub id: u64,
    pub name: String,
    pub layout: Layout,
    pub phase: ReshardPhase,
    /// The index of its latest entry. The leader ends a reshard whose coordinator stops writing them.
    pub renewed: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReshardPhase {
    /// No call starts, and new messages to the workload are parked at their senders.
    Draining,
    /// Nothing writes the old namespace. The index of the entry names the new one.
    Copying(u64),
    /// The new namespace is current, and nothing writes it yet.
    Switched,
}
