//! Writes the rows of an incoming snapshot to the store. They arrive in order, so they form a single run that
//! needs no compaction.

use std::thread;

use bytes::Bytes;
use shardloom_store::DbError;
use shardloom_store::state::StateStore;
use tokio::sync::{mpsc, oneshot};

use super::super::keys::{self, StateCopy};

/// The rows of one part. The last part also has the meta record.
#[derive(Debug)]
struct PartRows {
    rows: Vec<(Bytes, Bytes)>,
    meta: Option<Bytes>,
}

/// A handle to the thread that owns a snapshot's transaction, which cannot move between threads. Dropping the
/// handle before the last part ends the thread, and discards the rows.
#[derive(Debug)]
pub(super) struct SnapshotWriter {
    parts: mpsc::Sender<PartRows>,
    result: oneshot::Receiver<Result<(), DbError>>,
}

impl SnapshotWriter {
    pub(super) fn start(store: StateStore, copy: StateCopy) -> Result<SnapshotWriter, String> {
        // One part waits while another is written, so the network and the disk work at the same time.
        let ((parts, receiver), (result_sender, result)) = (mpsc::channel(1), oneshot::channel());
        let thread = thread::Builder::new().name("snapshot".to_owned());
        let started = thread.spawn(move || drop(result_sender.send(write(&store, copy, receiver))));
        started.map_err(|error| format!("cannot start a thread: {error}"))?;
        Ok(SnapshotWriter { parts, result })
    }

    /// Queues the rows of a part. With a meta record, also waits until the snapshot is durable.
    pub(super) async fn write(
        &mut self,
        rows: Vec<(Bytes, Bytes)>,
        meta: Option<Bytes>,
    ) -> Result<(), String> {
        let is_last = meta.is_some();
        if self.parts.send(PartRows { rows, meta }).await.is_ok() && !is_last {
            return Ok(());
        }
        let result = (&mut self.result).await.map_err(|_| "the snapshot's thread has failed".to_owned())?;
        result.map_err(|error| error.to_string())
    }
}

fn write(store: &StateStore, copy: StateCopy, mut parts: mpsc::Receiver<PartRows>) -> Result<(), DbError> {
    let mut transaction = store.begin_import();
    while let Some(PartRows { rows, meta }) = parts.blocking_recv() {
        rows.into_iter().try_for_each(|(key, value)| transaction.write(copy.group(), &key, Some(value)))?;
        if meta.is_some() {
            transaction.write(copy.group(), keys::META, meta)?;
            return transaction.commit();
        }
    }
    Ok(())
}
