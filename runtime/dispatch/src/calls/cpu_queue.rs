//! Holds back a workload's calls while so many of its running ones compute that all would finish late.

use std::time::Duration;

use shardloom_host::is_cpu_saturated;
use tokio::sync::Semaphore;

/// The interval at which the first call in the queue checks again.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The calls of one workload that wait for CPU time, in FIFO order.
#[derive(Debug)]
pub(super) struct CpuQueue(Semaphore);

impl Default for CpuQueue {
    fn default() -> CpuQueue {
        CpuQueue(Semaphore::new(1))
    }
}

impl CpuQueue {
    /// Returns whether a new call has to [`wait`](Self::wait).
    pub(super) fn is_blocking(&self, workload: &str) -> bool {
        self.0.available_permits() == 0 || is_cpu_saturated(workload)
    }

    /// Returns when it is the call's turn.
    ///
    /// # Cancel safety
    /// Dropping the future loses its position in the queue.
    pub(super) async fn wait(&self, workload: &str) {
        let _turn = self.0.acquire().await;
        while is_cpu_saturated(workload) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        // The previous call must run first, or all would pass before any of them counts.
        tokio::task::yield_now().await;
    }
}
