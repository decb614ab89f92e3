//! Keeps the futures that share a socket's task from being polled for each other's wakeups. Most wakeups are
//! for a frame to write, and concern neither the reader nor the calls.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

/// Records a wakeup, and forwards it to one task.
struct WakeFlag {
    is_set: AtomicBool,
    task: Waker,
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.is_set.store(true, Ordering::SeqCst);
        self.task.wake_by_ref();
    }
}

/// Polls a source only after its own wakeups, and after a move to another task. With such a move, the
/// connection migrates to another runtime and forgets its wakers.
#[derive(Default)]
pub(super) struct OwnWaker(Option<Arc<WakeFlag>>);

impl OwnWaker {
    pub(super) fn poll<T>(
        &mut self,
        context: &Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        self.0.take_if(|flag| !flag.task.will_wake(context.waker()));
        let new_flag = || Arc::new(WakeFlag { is_set: AtomicBool::new(true), task: context.waker().clone() });
        let flag = self.0.get_or_insert_with(new_flag);
        if !flag.is_set.swap(false, Ordering::SeqCst) {
            return Poll::Pending;
        }
        let result = poll(&mut Context::from_waker(&Waker::from(Arc::clone(flag))));
        // A source that was ready has registered no waker.
        flag.is_set.fetch_or(result.is_ready(), Ordering::SeqCst);
        result
    }
}

/// Polls a future through an [`OwnWaker`].
pub(super) fn with_own_waker<F: Future>(mut future: Pin<&mut F>) -> impl Future<Output = F::Output> {
    let mut waker = OwnWaker::default();
    poll_fn(move |context| waker.poll(context, |context| future.as_mut().poll(context)))
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;

    #[test]
    fn polls_only_after_a_wakeup_or_a_move() {
        let new_task = || Arc::new(WakeFlag { is_set: AtomicBool::new(false), task: Waker::noop().clone() });
        let tasks = [new_task(), new_task()];
        let [first, second] = tasks.clone().map(Waker::from);
        let (sender, polls) = std::sync::mpsc::sync_channel(4);
        let inner = pin!(poll_fn(|context| {
            sender.send(context.waker().clone()).unwrap();
            Poll::<()>::Pending
        }));
        let mut outer = pin!(with_own_waker(inner));
        let mut poll = |task| {
            assert!(outer.as_mut().poll(&mut Context::from_waker(task)).is_pending());
            polls.try_recv().ok()
        };
        let own_waker = poll(&first).unwrap();
        assert!(poll(&first).is_none());
        own_waker.wake();
        assert!(poll(&first).is_some());
        poll(&second).unwrap().wake();
        assert!(tasks.iter().all(|task| task.is_set.load(Ordering::SeqCst)));
    }
}
