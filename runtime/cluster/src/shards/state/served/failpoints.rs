//! Failpoints for rare or brief faults of a shard's state. They are used to test the server on a real
//! cluster.

use tokio::sync::oneshot;

use super::{BatchWriteError, ServedState};

impl ServedState {
    /// For tests: blocks the next write, as if the queue to the log were full, until the returned sender is
    /// dropped. Later writes are not blocked.
    pub fn delay_next_write(&self) -> oneshot::Sender<()> {
        let (release, delay) = oneshot::channel();
        self.inner().delay = Some(delay);
        release
    }

    pub(super) async fn wait_if_delayed(&self) {
        let delay = self.inner().delay.take();
        if let Some(delay) = delay {
            let _ = delay.await;
        }
    }

    /// Returns whether [`ServedState::delay_next_write`] is armed, and no write has reached it yet.
    pub fn is_write_delay_armed(&self) -> bool {
        self.inner().delay.is_some()
    }

    /// For tests: adds `bytes` to a workload's recorded size without writing any rows, for
    /// [`ServedState::recount`] to find. On error, nothing was written.
    pub async fn corrupt_recorded_size(&self, workload: &str, bytes: i64) -> Result<(), BatchWriteError> {
        let permit = self.submit.reserve().await.map_err(|_| BatchWriteError::NotServed)?;
        let mut inner = self.served_inner().map_err(|_| BatchWriteError::NotServed)?;
        permit.send(self.record_growth(&mut inner, workload, bytes)?);
        Ok(())
    }
}
