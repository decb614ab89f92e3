//! Pauses new control log entries during a leadership transfer. A successor that lacks the last entry cannot
//! be elected, and under continuous writes there is always an entry in flight.

use std::sync::Arc;

use tokio::sync::watch;

/// Signals that the leader must briefly stop writing. Clones share the same state.
#[derive(Clone, Debug)]
pub struct WritePause(Arc<watch::Sender<u32>>);

/// An active pause, which ends when the guard is dropped.
#[derive(Debug)]
pub(crate) struct PauseGuard(WritePause);

impl Default for WritePause {
    fn default() -> WritePause {
        WritePause(Arc::new(watch::Sender::new(0)))
    }
}

impl WritePause {
    pub(crate) fn begin(&self) -> PauseGuard {
        self.0.send_modify(|pauses| *pauses += 1);
        PauseGuard(self.clone())
    }

    /// Waits until no pause is active, which takes at most as long as a leadership transfer.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub(crate) async fn wait_until_resumed(&self) {
        // The sender lives as long as `self`.
        let _ = self.0.subscribe().wait_for(|pauses| *pauses == 0).await;
    }
}

impl Drop for PauseGuard {
    fn drop(&mut self) {
        self.0.0.send_modify(|pauses| *pauses -= 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn pause_lasts_until_last_guard() {
        let writes = WritePause::default();
        writes.wait_until_resumed().await;
        let (first, second) = (writes.begin(), writes.clone().begin());
        drop(first);
        let mut resume_future = std::pin::pin!(writes.wait_until_resumed());
        assert!(futures::poll!(&mut resume_future).is_pending());
        drop(second);
        resume_future.await;
    }
}
