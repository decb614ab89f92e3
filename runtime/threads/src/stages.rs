//! On a busy thread of the pool calls go in stages: many are read, then many run, then many are answered.
//!
//! There tokio runs a task that was just woken before all others. So each call would pass all its code alone,
//! which is more than the processor's caches hold, and each reply would wake its caller alone.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::Poll;

use crate::side::Side;

/// So many steps of a thread that has rested go straight on: those of one call. To queue a call that is alone would
/// only wake another thread.
const STRAIGHT_STEPS_MAX: u8 = 2;

thread_local! {
    /// How many of them this thread has left.
    static STRAIGHT_STEPS: Cell<u8> = const { Cell::new(0) };
}

/// Notes that this thread has nothing to do.
pub(crate) fn rest() {
    STRAIGHT_STEPS.set(STRAIGHT_STEPS_MAX);
}

/// Goes behind the tasks that are ready to run, if this thread is busy. Unlike tokio's `yield_now` it does not wait
/// for a look at the sockets.
pub async fn step() {
    // The single thread takes its tasks in order as it is.
    if Side::here() == Side::Single {
        return;
    }
    if let Some(left) = STRAIGHT_STEPS.get().checked_sub(1) {
        return STRAIGHT_STEPS.set(left);
    }
    let mut has_queued = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_queued, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};
    use std::time::Duration;

    use futures::FutureExt;
    use tokio::sync::oneshot;
    use tokio::task::JoinSet;
    use tokio::time::{sleep, timeout};

    use super::*;
    use crate::CallRuntime;

    fn on_thread_of_calls<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> T {
        let runtime = CallRuntime::start(1).unwrap();
        runtime
            .block_on(runtime.handle().spawn(async { timeout(Duration::from_secs(30), task).await }))
            .unwrap()
            .unwrap()
    }

    #[test]
    fn one_call_goes_straight_on_after_the_thread_has_rested() {
        let is_straight = on_thread_of_calls(async {
            STRAIGHT_STEPS.set(0);
            while STRAIGHT_STEPS.get() == 0 {
                sleep(Duration::from_millis(1)).await;
            }
            [(); 3].map(|()| step().now_or_never().is_some())
        });
        assert_eq!(is_straight, [true, true, false]);
    }

    #[test]
    fn a_busy_thread_runs_all_calls_before_it_answers_one() {
        let seen = on_thread_of_calls(async {
            STRAIGHT_STEPS.set(0);
            let (seen, mut calls) = (Arc::new(Mutex::new(Vec::new())), JoinSet::new());
            for _ in 0..3 {
                let (seen, ran) = (Arc::clone(&seen), Arc::clone(&seen));
                calls.spawn(async move {
                    let ((reply, replied), mut shard) = (oneshot::channel(), JoinSet::new());
                    shard.spawn(async move {
                        step().await;
                        ran.lock().unwrap().push("run");
                        reply.send(()).unwrap();
                    });
                    replied.await.unwrap();
                    step().await;
                    seen.lock().unwrap().push("answer");
                });
            }
            calls.join_all().await;
            seen
        });
        assert_eq!(*seen.lock().unwrap(), ["run", "run", "run", "answer", "answer", "answer"]);
    }
}
