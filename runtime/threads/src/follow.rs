//! Tasks that move to the threads in use.

use std::future::{pending, poll_fn};
use std::panic::resume_unwind;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

use tokio_util::task::AbortOnDropHandle;

use crate::meter;
use crate::runtime::Both;
use crate::side::Side;

/// Runs a task on the threads that calls use. When these change, it moves as soon as it is woken. Outside of a
/// [`CallRuntime`](crate::CallRuntime) it stays where it is.
///
/// # Cancel safety
/// Dropping the future drops the task, at its next wait if it is on other threads.
pub fn follow<F>(task: F) -> impl Future<Output = F::Output> + Send
where
    F: Future<Output: Send> + Send + 'static,
{
    let mut task = Box::pin(task);
    async move {
        let Some(both) = Both::here() else { return task.await };
        loop {
            if let Some(output) = while_in_use(&both, task.as_mut()).await {
                return output;
            }
            let there = both.handle(both.in_use()).spawn(visit(Arc::clone(&both), task));
            match AbortOnDropHandle::new(there).await {
                Ok(Visit::Ended(output)) => return output,
                Ok(Visit::Returned(returned)) => task = returned,
                Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
                // Those threads have ended, and these are about to.
                Err(_) => return pending().await,
            }
        }
    }
}

/// How a task's time on the other side has ended.
enum Visit<F: Future> {
    Ended(F::Output),
    Returned(Pin<Box<F>>),
}

async fn visit<F: Future>(both: Arc<Both>, mut task: Pin<Box<F>>) -> Visit<F> {
    match while_in_use(&both, task.as_mut()).await {
        Some(output) => Visit::Ended(output),
        None => Visit::Returned(task),
    }
}

/// Polls the task as long as calls run on this side. None if they have left before its end.
async fn while_in_use<F: Future>(both: &Both, mut task: Pin<&mut F>) -> Option<F::Output> {
    poll_fn(|context| match both.in_use() == Side::here() {
        true => meter::time(|| task.as_mut().poll(context)).map(Some),
        false => Poll::Ready(None),
    })
    .await
}
