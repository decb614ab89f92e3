//! Migrates tasks between the single-threaded runtime and the pool.

use std::cell::Cell;
use std::future::{pending, poll_fn};
use std::panic::resume_unwind;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

use tokio_util::task::AbortOnDropHandle;

use crate::meter;
use crate::runtime::RuntimePair;
use crate::thread_kind::ThreadKind;

thread_local! {
    /// Whether the task that is being polled has called [`stay_in_pool`].
    static WANTS_POOL: Cell<bool> = const { Cell::new(false) };
}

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
    let mut task = MigratingTask { future: Box::pin(task), stays_in_pool: false };
    async move {
        let Some(runtimes) = RuntimePair::current() else { return task.future.await };
        loop {
            if let Some(output) = task.run_here(&runtimes).await {
                return output;
            }
            let destination = runtimes.handle(task.destination(&runtimes));
            match AbortOnDropHandle::new(destination.spawn(task.run_migrated(Arc::clone(&runtimes)))).await {
                Ok(MigrationOutcome::Finished(output)) => return output,
                Ok(MigrationOutcome::Unfinished(unfinished)) => task = unfinished,
                Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
                // The other runtime has shut down, and this one is about to.
                Err(_) => return pending().await,
            }
        }
    }
}

/// Moves the current task to the pool for the rest of its life, once it next yields. This keeps bulk work off
/// the single thread. Has no effect outside [`run_on_call_threads`].
pub fn stay_in_pool() {
    WANTS_POOL.set(true);
}

struct MigratingTask<F> {
    future: Pin<Box<F>>,
    stays_in_pool: bool,
}

/// The outcome of running a task on the other runtime.
enum MigrationOutcome<F: Future> {
    Finished(F::Output),
    Unfinished(MigratingTask<F>),
}

impl<F: Future> MigratingTask<F> {
    fn destination(&self, runtimes: &RuntimePair) -> ThreadKind {
        if self.stays_in_pool { ThreadKind::Pool } else { runtimes.active() }
    }

    async fn run_migrated(mut self, runtimes: Arc<RuntimePair>) -> MigrationOutcome<F> {
        match self.run_here(&runtimes).await {
            Some(output) => MigrationOutcome::Finished(output),
            None => MigrationOutcome::Unfinished(self),
        }
    }

    /// Polls the task while it belongs on this thread's runtime. Returns `None` once it does not.
    async fn run_here(&mut self, runtimes: &RuntimePair) -> Option<F::Output> {
        poll_fn(|context| {
            if self.destination(runtimes) != ThreadKind::current() {
                return Poll::Ready(None);
            }
            let outer_request = WANTS_POOL.replace(false);
            let poll = meter::time_poll(|| self.future.as_mut().poll(context));
            self.stays_in_pool |= WANTS_POOL.replace(outer_request);
            match poll {
                Poll::Pending if self.stays_in_pool && ThreadKind::current() != ThreadKind::Pool => {
                    Poll::Ready(None)
                }
                poll => poll.map(Some),
            }
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{sleep, timeout};

    use super::*;
    use crate::CallRuntime;

    async fn thread_kinds(wants_pool: bool) -> Vec<ThreadKind> {
        let mut kinds = vec![ThreadKind::current()];
        if wants_pool {
            stay_in_pool();
        }
        for _ in 0..2 {
            sleep(Duration::from_millis(1)).await;
            kinds.push(ThreadKind::current());
        }
        kinds
    }

    #[test]
    fn only_the_requesting_task_stays_in_pool() {
        // With one pool thread, load never makes the pool active.
        let runtime = CallRuntime::start(1).unwrap();
        let tasks = async {
            tokio::join!(run_on_call_threads(thread_kinds(true)), run_on_call_threads(thread_kinds(false)))
        };
        let (moved, other) =
            runtime.block_on(async { timeout(Duration::from_secs(30), tasks).await }).unwrap();
        assert_eq!(moved, [ThreadKind::Single, ThreadKind::Pool, ThreadKind::Pool]);
        assert_eq!(other, [ThreadKind::Single; 3]);
    }
}
