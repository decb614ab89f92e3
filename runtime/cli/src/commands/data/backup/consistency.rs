//! Runs a backup as an admin operation, which retains messages for it and detects conflicting changes.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use serde::Serialize;
use sha2::{Digest as _, Sha256};
use shardloom_api::backup::{BackupQuery, DELETIONS, RELEASE, RETAIN};
use shardloom_api::operations::{COMMIT, OperationType, StartOperation, StoredBackup};
use shardloom_api::{Code, restore};
use shardloom_protocol::digest::Digest;

use super::row_filter::WorkloadSelection;
use crate::client::{Client, LONG_TIMEOUT, SHORT_TIMEOUT};
use crate::operation_client;
use crate::shard_work::with_retry;
use crate::staged_object::is_rejection;

/// The interval for renewing the operation. Much shorter than its lifetime, so that renewals may fail.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(30);

/// One attempt at a backup. Dropping it releases the retained messages.
pub(super) struct ConsistencyGuard<'a> {
    client: &'a Client,
    query: BackupQuery,
    /// The cluster ends this operation if state is deleted or restored while the shards are read.
    operation: u64,
    /// The cluster's rejection of a renewal, such as after an operator has aborted the backup.
    rejection: Mutex<Option<anyhow::Error>>,
}

impl<'a> ConsistencyGuard<'a> {
    /// Starts retaining messages. Fails during a restore.
    pub(super) fn start(client: &'a Client, location: &Path, options: Vec<String>) -> anyhow::Result<Self> {
        let token = operation_client::random_token()?;
        let query = BackupQuery { backup: Some(token) };
        let invocation = operation_client::invocation(&operation_client::list(client)?, location, options);
        let request = StartOperation { kind: OperationType::Backup, token, workload: None, invocation };
        let operation = operation_client::start(client, &request)?;
        Ok(ConsistencyGuard { client, query, operation, rejection: Mutex::default() })
    }

    /// Renews the operation for as long as `work` runs, and aborts it if `work` fails.
    pub(super) fn renew_during<T>(&self, work: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
        let renew = || {
            *self.rejection.lock() =
                retain(self.client, &self.query).err().filter(|error| is_rejection(error, &[Code::Refused]));
        };
        let result = repeat_during(RENEWAL_INTERVAL, renew, work);
        if result.is_err() {
            self.abort();
        }
        result
    }

    /// Records that the attempt has failed. If that fails too, the operation expires.
    pub(super) fn abort(&self) {
        let _ = operation_client::abort(self.client, self.operation);
    }

    /// Fails if it is pointless to read more shards.
    pub(super) fn check_renewal(&self) -> anyhow::Result<()> {
        self.rejection.lock().take().map_or(Ok(()), Err)
    }

    /// Returns whether everything that was read so far belongs together.
    pub(super) fn is_intact(&self) -> anyhow::Result<bool> {
        with_retry("checking the backup", || {
            // After this write, the nodes have applied every earlier deletion and restore.
            retain(self.client, &self.query)?;
            let operations = operation_client::list(self.client)?;
            Ok(operations.running().any(|operation| operation.summary.id == self.operation))
        })
    }

    /// Tells the cluster that the backup is stored.
    pub(super) fn commit(&self, stored: &StoredBackup) -> anyhow::Result<()> {
        let id = self.operation.to_string();
        with_retry("recording the backup", || {
            self.client.request(&COMMIT, &id, &(), stored, LONG_TIMEOUT)?;
            Ok(())
        })
    }
}

impl Drop for ConsistencyGuard<'_> {
    fn drop(&mut self) {
        // If this fails, the messages are released after 15 minutes.
        let _ = self.client.request(&RELEASE, "", &self.query, &(), SHORT_TIMEOUT);
    }
}

/// Returns a digest of the cluster's ID, its history of deletions and restores, and the selected workloads.
pub(super) fn generation(
    client: &Client,
    cluster: &str,
    selection: WorkloadSelection<'_>,
) -> anyhow::Result<Digest> {
    let last_restore = client.read(&restore::SHOW)?.value.ended;
    let generation = StateGeneration { deletions: client.read(&DELETIONS)?.value, last_restore };
    let mut identity = serde_json::to_vec(&(cluster, generation))?;
    if let Some(names) = selection {
        identity.extend(serde_json::to_vec(names)?);
    }
    Ok(Digest(Sha256::digest(identity).into()))
}

/// Changes whenever the state of a workload is deleted or replaced by a restore.
#[derive(Serialize)]
struct StateGeneration {
    deletions: BTreeMap<String, u64>,
    /// A restore of the whole cluster deletes nothing, so it is tracked separately.
    last_restore: Option<restore::Restore>,
}

/// Makes senders retain delivered messages, which shards saved earlier do not contain.
fn retain(client: &Client, query: &BackupQuery) -> anyhow::Result<()> {
    client.request(&RETAIN, "", query, &(), SHORT_TIMEOUT)?;
    Ok(())
}

fn repeat_during<T>(interval: Duration, action: impl Fn() + Send, work: impl FnOnce() -> T) -> T {
    thread::scope(|scope| {
        let (_running, stopped) = mpsc::sync_channel::<()>(0);
        scope.spawn(move || {
            while stopped.recv_timeout(interval) == Err(mpsc::RecvTimeoutError::Timeout) {
                action();
            }
        });
        work()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renews_while_one_step_blocks() {
        let (renewed, renewals) = mpsc::sync_channel(3);
        let renew = || {
            let _ = renewed.try_send(());
        };
        let upload = || (0..3).all(|_| renewals.recv_timeout(Duration::from_secs(60)).is_ok());
        assert!(repeat_during(Duration::from_millis(1), renew, upload));
    }
}
