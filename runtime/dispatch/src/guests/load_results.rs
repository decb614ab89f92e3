//! The result of the last attempt to load each component.

use std::collections::HashMap;

use parking_lot::Mutex;
use shardloom_protocol::digest::Digest;
use shardloom_protocol::peer::ComponentRole;
use tokio::sync::watch;
use tokio::time::Instant;

use super::GuestError;

/// Maximum number of failures stored. Every rejected deploy can add one. Beyond this the oldest is dropped,
/// and is recorded again at the next retry if its component is deployed.
const FAILURES_MAX: usize = 16 << 10;

/// This node's progress with one component.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LoadStatus {
    /// No attempt has finished.
    Pending,
    /// The compiled code is on disk, and may also be in memory.
    Compiled,
    /// The last attempt failed. A retry may be in progress.
    Failed { error: GuestError, at: Instant },
}

/// A result applies to one role, because a component that is valid in one is invalid in the others.
type LoadKey = (Digest, ComponentRole);

/// The [`LoadStatus`] of every component.
#[derive(Debug, Default)]
pub struct LoadResults {
    statuses: Mutex<HashMap<LoadKey, LoadStatus>>,
    changes: watch::Sender<()>,
}

impl LoadResults {
    pub fn status(&self, component: &Digest, role: ComponentRole) -> LoadStatus {
        self.statuses.lock().get(&(*component, role)).cloned().unwrap_or(LoadStatus::Pending)
    }

    /// Returns a receiver that is notified of every result.
    pub fn changed(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    pub(super) fn record(&self, component: &Digest, role: ComponentRole, error: Option<&GuestError>) {
        let mut statuses = self.statuses.lock();
        let status = match error {
            None => LoadStatus::Compiled,
            Some(error) => {
                make_room(&mut statuses);
                LoadStatus::Failed { error: error.clone(), at: Instant::now() }
            }
        };
        statuses.insert((*component, role), status);
        drop(statuses);
        self.changes.send_replace(());
    }

    /// Drops the results of a component that was removed from disk.
    pub fn forget(&self, component: &Digest) {
        self.statuses.lock().retain(|(digest, _), _| digest != component);
    }
}

fn make_room(statuses: &mut HashMap<LoadKey, LoadStatus>) {
    let failures = || {
        statuses.iter().filter_map(|(key, status)| match status {
            LoadStatus::Failed { at, .. } => Some((*at, *key)),
            LoadStatus::Pending | LoadStatus::Compiled => None,
        })
    };
    if failures().count() >= FAILURES_MAX
        && let Some((_, oldest)) = failures().min_by_key(|(at, _)| *at)
    {
        statuses.remove(&oldest);
    }
}
