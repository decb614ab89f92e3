//! Batches calls by stage on a busy pool thread: many calls are read, then run, then answered.
//!
//! In the pool, tokio runs a task that was just woken before all others. Without batching, each call would
//! run through all of its code alone, which overflows the CPU caches, and each reply would wake its caller
//! separately.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::Poll;

use crate::thread_kind::ThreadKind;

/// The number of yields that a thread skips after being idle, which is enough for one call. Queueing a lone
/// call would only wake another thread.
const SKIPPED_YIELDS_MAX: u8 = 2;

thread_local! {
    /// The number of yields that this thread may still skip.
    static SKIPS_LEFT: Cell<u8> = const { Cell::new(0) };
}

/// Records that this thread is idle.
pub(crate) fn on_park() {
    SKIPS_LEFT.set(SKIPPED_YIELDS_MAX);
}

/// Yields to the other ready tasks if this thread is busy. Unlike tokio's `yield_now`, it does not wait for
/// the I/O driver to be polled.
pub async fn yield_if_busy() {
    // The single thread already runs its tasks in order.
    if ThreadKind::current() == ThreadKind::Single {
        return;
    }
    if let Some(remaining) = SKIPS_LEFT.get().checked_sub(1) {
        return SKIPS_LEFT.set(remaining);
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

    fn run_in_pool<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> T {
        let runtime = CallRuntime::start(1).unwrap();
        runtime
            .block_on(runtime.handle().spawn(async { timeout(Duration::from_secs(30), task).await }))
            .unwrap()
            .unwrap()
    }

    #[test]
    fn idle_thread_skips_yields() {
        let skips = run_in_pool(async {
            SKIPS_LEFT.set(0);
            while SKIPS_LEFT.get() == 0 {
                sleep(Duration::from_millis(1)).await;
            }
            [(); 3].map(|()| yield_if_busy().now_or_never().is_some())
        });
        assert_eq!(skips, [true, true, false]);
    }

    #[test]
    fn busy_thread_batches_by_stage() {
        let events = run_in_pool(async {
            SKIPS_LEFT.set(0);
            let (events, mut calls) = (Arc::new(Mutex::new(Vec::new())), JoinSet::new());
            for _ in 0..3 {
                let (events, ran) = (Arc::clone(&events), Arc::clone(&events));
                calls.spawn(async move {
                    let ((reply, reply_rx), mut shard) = (oneshot::channel(), JoinSet::new());
                    shard.spawn(async move {
                        yield_if_busy().await;
                        ran.lock().unwrap().push("run");
                        reply.send(()).unwrap();
                    });
                    reply_rx.await.unwrap();
                    yield_if_busy().await;
                    events.lock().unwrap().push("answer");
                });
            }
            calls.join_all().await;
            events
        });
        assert_eq!(*events.lock().unwrap(), ["run", "run", "run", "answer", "answer", "answer"]);
    }
}
