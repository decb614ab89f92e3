//! Dedicated threads for cluster coordination. Guests run on other threads, because an overloaded node must
//! stay responsive to its peers, or its shards would move to equally busy nodes. See
//! [`shardloom_transport::NodeThreads`] for which work runs where.

use std::io;
use std::panic::resume_unwind;

use shardloom_threads::BLOCKING_IDLE_MAX;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio_util::task::AbortOnDropHandle;

/// The runtime for cluster coordination. Shuts down in the background when dropped.
pub(crate) struct ControlThreads(Option<Runtime>);

impl ControlThreads {
    pub(crate) fn start(threads: usize) -> io::Result<ControlThreads> {
        let mut builder = Builder::new_multi_thread();
        builder.thread_keep_alive(BLOCKING_IDLE_MAX);
        let runtime = builder.worker_threads(threads).thread_name("control").enable_all().build()?;
        Ok(ControlThreads(Some(runtime)))
    }

    /// Runs a task on these threads, where anything that it spawns also stays. Returns `None` if they have
    /// shut down.
    ///
    /// # Cancel safety
    /// Same as [`run_on`].
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        run_on(self.0.as_ref()?.handle(), task).await
    }
}

/// Runs a task on another runtime. Returns `None` if that runtime has shut down.
///
/// # Cancel safety
/// Dropping the future aborts the task.
pub(crate) async fn run_on<T: Send + 'static>(
    threads: &Handle,
    task: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    match AbortOnDropHandle::new(threads.spawn(task)).await {
        Ok(output) => Some(output),
        Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
        Err(_) => None,
    }
}

impl Drop for ControlThreads {
    fn drop(&mut self) {
        // Blocking on a runtime's shutdown is not allowed on another runtime's threads.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
