//! Per-workload locks, which allow one change at a time to each workload through this node.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use parking_lot::Mutex;
use shardloom::problem::{Code, Problem};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// How long a change waits for the lock. This is one second longer than it takes to detect a disconnected
/// client.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// The kind of change that holds a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WorkloadChange {
    Deploy,
    Promotion,
    Rollback,
    Removal,
}

impl fmt::Display for WorkloadChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            WorkloadChange::Deploy => "a deploy",
            WorkloadChange::Promotion => "a promotion",
            WorkloadChange::Rollback => "a rollback",
            WorkloadChange::Removal => "an undeploy",
        })
    }
}

/// The workloads that are being changed through this node, with the kind of each change.
#[derive(Debug, Default)]
pub struct WorkloadLocks {
    in_progress: Mutex<BTreeMap<String, WorkloadChange>>,
    released: Notify,
}

/// Releases a workload's lock when dropped.
pub(crate) struct WorkloadLockGuard<'a> {
    locks: &'a WorkloadLocks,
    name: String,
}

impl WorkloadLocks {
    /// Locks a workload for a change. Waits briefly for the current holder, which releases the lock soon if
    /// its client has disconnected. Fails if the lock is still held after that.
    pub(crate) async fn acquire(
        &self,
        change: WorkloadChange,
        name: &str,
    ) -> Result<WorkloadLockGuard<'_>, Problem> {
        let deadline = Instant::now() + LOCK_TIMEOUT;
        loop {
            let release_signal = self.released.notified();
            let conflict = match self.try_acquire(change, name) {
                Err(conflict) => conflict,
                result => return result,
            };
            if timeout_at(deadline, release_signal).await.is_err() {
                return Err(conflict);
            }
        }
    }

    /// Locks several workloads. They come in a fixed order, so that two such changes cannot both fail.
    pub(crate) async fn acquire_all(
        &self,
        change: WorkloadChange,
        names: BTreeSet<&String>,
    ) -> Result<Vec<WorkloadLockGuard<'_>>, Problem> {
        let mut guards = Vec::new();
        for name in names {
            guards.push(self.acquire(change, name).await?);
        }
        Ok(guards)
    }

    fn try_acquire(&self, change: WorkloadChange, name: &str) -> Result<WorkloadLockGuard<'_>, Problem> {
        let mut changes = self.in_progress.lock();
        if let Some(other) = changes.get(name) {
            let detail = format!(
                "another change to workload {name:?} is in progress ({other}): retry when it has finished"
            );
            return Err(Problem::new(Code::DeployConflict, detail));
        }
        changes.insert(name.to_owned(), change);
        Ok(WorkloadLockGuard { locks: self, name: name.to_owned() })
    }
}

impl Drop for WorkloadLockGuard<'_> {
    fn drop(&mut self) {
        self.locks.in_progress.lock().remove(&self.name);
        self.locks.released.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn second_change_conflicts_until_release() {
        let locks = WorkloadLocks::default();
        let removal = locks.acquire(WorkloadChange::Removal, "cart").await.unwrap();
        let conflict = locks.acquire(WorkloadChange::Deploy, "cart").await.err().unwrap();
        assert!(
            conflict.detail.starts_with("another change to workload \"cart\" is in progress (an undeploy)"),
            "{}",
            conflict.detail
        );
        assert!(locks.acquire(WorkloadChange::Deploy, "pages").await.is_ok());
        let (deploy, ()) =
            tokio::join!(locks.acquire(WorkloadChange::Deploy, "cart"), async { drop(removal) });
        assert!(deploy.is_ok());
    }
}
