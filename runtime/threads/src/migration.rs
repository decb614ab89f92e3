//! Migrates tasks between the single-threaded runtime and the pool.

use std::future::{pending, poll_fn};
use std::panic::resume_unwind;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

use tokio_util::task::AbortOnDropHandle;

use crate::meter;
use crate::runtime::RuntimePair;
use crate::thread_kind::ThreadKind;

/// Runs a task on whichever of the two runtimes currently executes calls. When the other one becomes active,
/// the task migrates the next time it is woken. Outside a [`CallRuntime`](crate::CallRuntime), it runs in
/// place.
///
/// # Cancel safety
/// Dropping the future drops the task. If the task is on other threads, that happens at its next await point.
pub fn run_on_call_threads<F>(task: F) -> impl Future<Output = F::Output> + Send
where
    F: Future<Output: Send> + Send + 'static,
{
    let mut task = Box::pin(task);
    async move {
        let Some(runtimes) = RuntimePair::current() else { return task.await };
        loop {
            if let Some(output) = poll_while_active(&runtimes, task.as_mut()).await {
                return output;
            }
            let handle = runtimes.handle(runtimes.active()).spawn(run_migrated(Arc::clone(&runtimes), task));
            match AbortOnDropHandle::new(handle).await {
                Ok(MigrationOutcome::Finished(output)) => return output,
                Ok(MigrationOutcome::Unfinished(unfinished)) => task = unfinished,
                Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
                // The other runtime has shut down, and this one is about to.
                Err(_) => return pending().await,
            }
        }
    }
}

/// The outcome of running a task on the other runtime.
enum MigrationOutcome<F: Future> {
    Finished(F::Output),
    Unfinished(Pin<Box<F>>),
}

async fn run_migrated<F: Future>(runtimes: Arc<RuntimePair>, mut task: Pin<Box<F>>) -> MigrationOutcome<F> {
    match poll_while_active(&runtimes, task.as_mut()).await {
        Some(output) => MigrationOutcome::Finished(output),
        None => MigrationOutcome::Unfinished(task),
    }
}

/// Polls the task while this thread's runtime is the active one. Returns `None` if the other runtime becomes
/// active first.
async fn poll_while_active<F: Future>(runtimes: &RuntimePair, mut task: Pin<&mut F>) -> Option<F::Output> {
    poll_fn(|context| match runtimes.active() == ThreadKind::current() {
        true => meter::time_poll(|| task.as_mut().poll(context)).map(Some),
        false => Poll::Ready(None),
    })
    .await
}
