//! Faults of a shard's state that are rare or brief: for tests of the server above a real cluster.

use tokio::sync::oneshot;

use super::{NotWritten, ServedState};

impl ServedState {
    /// For tests: has the next write wait, as if the way to the log were full, until what is returned is
    /// dropped. The writes after it do not wait.
    pub fn delay_next_write(&self) -> oneshot::Sender<()> {
        let (go_on, delay) = oneshot::channel();
        self.top().delay = Some(delay);
        go_on
    }

    /// Whether the write that [`ServedState::delay_next_write`] waits for is still to come.
    pub fn will_delay_a_write(&self) -> bool {
        self.top().delay.is_some()
    }

    /// For tests: records bytes for a workload that it does not keep, as [`ServedState::recount`] may find.
    ///
    /// # Errors
    ///
    /// Nothing was written.
    pub async fn misrecord(&self, workload: &str, bytes: i64) -> Result<(), NotWritten> {
        let permit = self.submit.reserve().await.map_err(|_| NotWritten::NotServed)?;
        let mut top = self.served_top().map_err(|_| NotWritten::NotServed)?;
        permit.send(self.record_growth(&mut top, workload, bytes)?);
        Ok(())
    }
}
