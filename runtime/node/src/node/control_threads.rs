//! The cluster's own threads. Guests compute on others: a node that has too much to do must still be heard,
//! or its shards go to others that have as much. Which work runs where says [`shardloom_transport::Threads`].

use std::io;
use std::panic::resume_unwind;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio_util::task::AbortOnDropHandle;

/// They end in the background when this is dropped.
pub(crate) struct ControlThreads(Option<Runtime>);

impl ControlThreads {
    pub(crate) fn start(threads: usize) -> io::Result<ControlThreads> {
        let mut builder = Builder::new_multi_thread();
        let runtime = builder.worker_threads(threads).thread_name("control").enable_all().build()?;
        Ok(ControlThreads(Some(runtime)))
    }

    /// Runs something there; what it spawns stays there. None if the threads have ended.
    ///
    /// # Cancel safety
    /// As [`run_on`].
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        run_on(self.0.as_ref()?.handle(), task).await
    }
}

/// Runs something on other threads than this one's. None if they have ended.
///
/// # Cancel safety
/// Dropped, it is ended.
pub(crate) async fn run_on<T: Send + 'static>(
    threads: &Handle,
    task: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    match AbortOnDropHandle::new(threads.spawn(task)).await {
        Ok(done) => Some(done),
        Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
        Err(_) => None,
    }
}

impl Drop for ControlThreads {
    fn drop(&mut self) {
        // A runtime must not be waited for on another one's threads.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
