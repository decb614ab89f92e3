//! Limits on the control log and the control state, checked before an entry is proposed.
//!
//! Every node must store each committed entry and snapshot the resulting state, and stops if it cannot. So
//! the leader first applies a command to a copy of its state, and checks the result. A command that adds no
//! versions, secrets or members always passes, so a full cluster can still be operated and emptied.
//!
//! The check is not part of applying an entry, which must give the same result on every build. Entries whose
//! outcome the leader does not know yet, such as those of its predecessor, can overshoot a limit slightly.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use shardloom_control::{ControlCommand, ControlState};
use shardloom_sharding::ids::Term;
use tokio::sync::{Mutex, MutexGuard};

use crate::ClusterError;
use crate::blocking::blocking;
use crate::formats::encoded_bytes;
use crate::raft::{SharedAppliedState, SnapshotStore};

/// The largest command, in bytes. A follower writes it to its write-ahead log in one submission of at most
/// 4 MiB, together with the entries before it.
pub const ENTRY_BYTES_MAX: u64 = 2 << 20;
/// The highest permitted [`ControlLimits::state_bytes_max`]. The rest of the store's limit is headroom for
/// data that is never rejected, such as the shard map and the audit log.
pub const STATE_BYTES_CEILING: u64 = shardloom_store::db::LARGE_BYTES_MAX as u64 / 4;
/// The minimum interval between two measurements for metrics and warnings. Each walks the whole state.
const MEASURE_INTERVAL_MIN: Duration = Duration::from_secs(2);
/// The maximum interval, which limits how far the metrics lag.
const MEASURE_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// Within those limits, the interval is this many times the duration of the last measurement.
const MEASURE_INTERVAL_FACTOR: u32 = 1_000;

/// Limits on the control state. The leader's values apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ControlLimits {
    /// The snapshot size. Every node holds the state in memory, and receives all of it on joining.
    pub state_bytes_max: u64,
    /// Deployed workloads. Every node rebuilds its view of all of them after each change.
    pub workloads_max: u64,
    /// Members. The leader replicates the control log to each of them, and renews each lease.
    pub members_max: u64,
}

impl Default for ControlLimits {
    fn default() -> ControlLimits {
        ControlLimits { state_bytes_max: 64 << 20, workloads_max: 10_000, members_max: 1_000 }
    }
}

/// The control state's usage of its limits.
#[derive(Clone, Copy, Debug)]
pub struct ControlUsage {
    /// Bytes of the state at the last measurement.
    pub state_bytes: u64,
    pub workloads: u64,
    /// This node's limits.
    pub limits: ControlLimits,
}

/// The limit that a command would exceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LimitError {
    #[error("this change is {0} bytes, over the limit of {ENTRY_BYTES_MAX}: split it into smaller changes")]
    Entry(u64),
    #[error(
        "the control state would grow to {bytes} bytes, over the limit of {max} \
         (`limits.control_state_bytes_max`): undeploy workloads, remove secrets, or reduce workload \
         configuration"
    )]
    StateBytes { bytes: u64, max: u64 },
    #[error(
        "the cluster has reached its limit of {0} workloads (`limits.workloads_max`): undeploy one first"
    )]
    Workloads(u64),
    #[error("the cluster has reached its limit of {0} nodes: remove one first")]
    Members(u64),
}

impl ControlLimits {
    fn check(self, before: &ControlState, after: &ControlState) -> Result<(), LimitError> {
        if after.members.len() > before.members.len() && after.members.len() as u64 > self.members_max {
            return Err(LimitError::Members(self.members_max));
        }
        // The last step of a restore deploys all its workloads, and must not fail at that point.
        let is_new = after.workloads.len() > before.workloads.len() && before.restores.under_way.is_none();
        if is_new && after.workloads.len() as u64 > self.workloads_max {
            return Err(LimitError::Workloads(self.workloads_max));
        }
        if adds_user_data(before, after) {
            let (bytes, max) = (SnapshotStore::state_bytes(after), self.state_bytes_max);
            if bytes > max {
                return Err(LimitError::StateBytes { bytes, max });
            }
        }
        Ok(())
    }
}

/// Replaces a command that is too large for the log with its rejection.
pub(crate) fn reject_if_oversized(command: ControlCommand) -> ControlCommand {
    match encoded_bytes(&command) {
        bytes if bytes > ENTRY_BYTES_MAX => command.rejected(LimitError::Entry(bytes).to_string()),
        _ => command,
    }
}

fn adds_user_data(before: &ControlState, after: &ControlState) -> bool {
    user_bytes(after, before) > user_bytes(before, after)
}

/// Returns the size of versions, secrets and pending restores, excluding workloads that are unchanged in
/// `other`. Versions held by a conversion are included, so that aborting it adds nothing.
fn user_bytes(state: &ControlState, other: &ControlState) -> u64 {
    let changed_workloads = state.workloads.iter().filter(|(name, workload)| {
        other.workloads.get(*name).is_none_or(|other| other.activation != workload.activation)
    });
    let versions = changed_workloads
        .flat_map(|(_, workload)| workload.retained_versions())
        .map(|version| encoded_bytes(&version.spec));
    let secrets = state.secrets.all().map(|secret| secret.sealed.bytes.len() as u64);
    let restored_names = state.restores.under_way.iter().flat_map(|restore| &restore.names);
    let held_versions = state.admin_operations.converting().flat_map(|(_, original)| &original.versions);
    let held_versions = held_versions.map(|version| encoded_bytes(&version.spec));
    versions.chain(held_versions).chain(secrets).chain(restored_names.map(|name| encoded_bytes(&name))).sum()
}

/// Returns the state that a command would produce, if the command adds anything that is limited.
fn state_if_grown(before: &ControlState, index: u64, command: ControlCommand) -> Option<ControlState> {
    let mut after = Some(before.clone());
    ControlState::apply(&mut after, index, Term(0), command).0.ok()?;
    after.filter(|after| after.members.len() > before.members.len() || adds_user_data(before, after))
}

/// Enforces [`ControlLimits`] on the leader, and measures the state on every node.
#[derive(Debug)]
pub struct Quota {
    limits: ControlLimits,
    applied: Arc<SharedAppliedState>,
    /// Held from the check of a command that adds data until it is applied, so the next check sees it.
    growth: Mutex<()>,
    state_bytes: AtomicU64,
}

impl Quota {
    pub(crate) fn new(limits: ControlLimits, applied: Arc<SharedAppliedState>) -> Quota {
        Quota { limits, applied, growth: Mutex::new(()), state_bytes: AtomicU64::new(0) }
    }

    /// Returns the entry to propose, which is the command or its rejection. The caller holds the guard until
    /// the entry is applied.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub(crate) async fn admit(
        &self,
        command: ControlCommand,
    ) -> (ControlCommand, Option<MutexGuard<'_, ()>>) {
        let command = reject_if_oversized(command);
        if self.dry_run(&command, |_, _| ()).await.is_none() {
            return (command, None);
        }
        let (guard, limits) = (self.growth.lock().await, self.limits);
        match self.dry_run(&command, move |before, after| limits.check(before, after)).await {
            Some(Err(error)) => (command.rejected(error.to_string()), None),
            Some(Ok(())) | None => (command, Some(guard)),
        }
    }

    /// Calls `inspect` with the states before and after a command, if it adds anything that is limited.
    async fn dry_run<T: Send + 'static>(
        &self,
        command: &ControlCommand,
        inspect: impl FnOnce(&ControlState, &ControlState) -> T + Send + 'static,
    ) -> Option<T> {
        let (applied, command) = (self.applied.clone(), command.clone());
        blocking(move || {
            let state = applied.read().clone();
            let (before, index) = (state.control?, state.last?.index + 1);
            state_if_grown(&before, index, command).map(|after| inspect(&before, &after))
        })
        .await
    }

    /// Returns the current usage. The size lags by ten seconds at most.
    pub fn usage(&self) -> ControlUsage {
        let applied = self.applied.read();
        ControlUsage {
            state_bytes: self.state_bytes.load(Ordering::Relaxed),
            workloads: applied.control.as_ref().map_or(0, |state| state.workloads.len() as u64),
            limits: self.limits,
        }
    }

    /// Measures the state after each change, until the node stops.
    pub(crate) async fn measure(self: Arc<Self>) -> Result<(), ClusterError> {
        let mut index = self.applied.index();
        loop {
            let (applied, started) = (self.applied.clone(), tokio::time::Instant::now());
            let bytes = blocking(move || {
                let state = applied.read().control.clone();
                state.as_ref().map_or(0, SnapshotStore::state_bytes)
            });
            self.state_bytes.store(bytes.await, Ordering::Relaxed);
            let interval = started.elapsed() * MEASURE_INTERVAL_FACTOR;
            tokio::time::sleep(interval.clamp(MEASURE_INTERVAL_MIN, MEASURE_INTERVAL_MAX)).await;
            if index.changed().await.is_err() {
                return Ok(());
            }
        }
    }
}

#[cfg(test)]
mod tests;
