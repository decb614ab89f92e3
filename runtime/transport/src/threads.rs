//! Which thread does the work between nodes.
//!
//! A node has threads of its own for the cluster, so that it is heard however busy its calls are. But a write
//! passes a dozen tasks, and to wake another thread costs more than most of them do. So these tasks are *shared*:
//! one that is woken on a thread of the cluster runs there, and one that is woken anywhere else runs on a thread
//! of the calls. Whatever these have left waiting, the cluster's threads take over after [`TAKE_OVER_EVERY`], with
//! all that follows from it.
//!
//! A shared task is one future behind a lock, and two tasks of tokio that poll it: one on each kind of thread.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, poll_fn};
use futures::task::AtomicWaker;
use shardloom_threads::{CallThreads, follow};
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use crate::class::Class;

/// The longest that a shared task, or a packet, waits for a thread of the calls. A heartbeat meets this wait once
/// on each node, and is sent every 100 ms.
pub(crate) const TAKE_OVER_EVERY: Duration = Duration::from_millis(10);

thread_local! {
    /// Whether this is a thread of the cluster.
    static IS_OWN: Cell<bool> = const { Cell::new(false) };
}

/// The threads of one node. A clone is the same.
#[derive(Clone, Debug)]
pub struct Threads(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    own: Handle,
    /// Until it is set, everything runs on the cluster's threads.
    calls: OnceLock<CallThreads>,
    shared: Mutex<Vec<Weak<Wakers>>>,
}

impl Threads {
    /// `own` are the cluster's threads.
    pub(crate) fn new(own: Handle) -> Threads {
        Threads(Arc::new(Inner { own, calls: OnceLock::new(), shared: Mutex::default() }))
    }

    /// The cluster's threads.
    pub(crate) fn own(&self) -> &Handle {
        &self.0.own
    }

    /// The threads that calls run on at the moment, once they are known.
    pub(crate) fn calls(&self) -> Option<&Handle> {
        self.0.calls.get().map(CallThreads::in_use)
    }

    /// Says whether they were unknown before. From then on [`Threads::take_over`] is due.
    pub(crate) fn set_calls(&self, calls: CallThreads) -> bool {
        self.0.calls.set(calls).is_ok()
    }

    /// Starts a shared task, which is to be brief in each poll. Its timers, and the tasks that it starts, belong to the
    /// cluster's threads wherever it runs.
    pub fn spawn_shared<T: Send + 'static>(
        &self,
        tasks: &mut JoinSet<T>,
        task: impl Future<Output = T> + Send + 'static,
    ) {
        tasks.spawn_on(self.share(task), self.own());
    }

    /// Starts a task that carries messages of this class: a shared one, if calls wait for them.
    pub fn spawn_for(
        &self,
        class: Class,
        tasks: &mut JoinSet<()>,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        tasks.spawn_on(self.run_for(class, task), self.own());
    }

    /// The same as a future, which is to be polled on the cluster's threads.
    pub(crate) fn run_for<T: Send + 'static>(
        &self,
        class: Class,
        task: impl Future<Output = T> + Send + 'static,
    ) -> BoxFuture<'static, T> {
        match class {
            Class::Appends | Class::Requests => self.share(task).boxed(),
            Class::Control | Class::Bulk | Class::Join => task.boxed(),
        }
    }

    /// The side of a shared task that is to be polled on the cluster's threads.
    ///
    /// # Cancel safety
    /// `task` is dropped with it, before the drop returns.
    pub(crate) fn share<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        task: F,
    ) -> impl Future<Output = T> + Send + 'static + use<T, F> {
        let wakers = Arc::new(Wakers { is_due: AtomicBool::new(true), ..Wakers::default() });
        let mut shared = self.0.shared.lock().unwrap_or_else(PoisonError::into_inner);
        shared.retain(|wakers| wakers.strong_count() > 0);
        shared.push(Arc::downgrade(&wakers));
        let stage = Mutex::new(Stage::Running(AssertUnwindSafe(task).catch_unwind().boxed()));
        let task = Arc::new(Task { waker: Waker::from(Arc::clone(&wakers)), wakers, stage });
        OwnSide { task, threads: self.clone(), call_side: JoinSet::new() }
    }

    /// Has the cluster's threads run the tasks that wait. To be called on one of them.
    pub(crate) fn take_over(&self) {
        IS_OWN.set(true);
        let shared = self.0.shared.lock().unwrap_or_else(PoisonError::into_inner);
        for wakers in shared.iter().filter_map(Weak::upgrade) {
            if wakers.is_due.load(Ordering::SeqCst) {
                wakers.own_side.wake();
            }
        }
    }
}

/// Wakes one of the two sides of a shared task.
#[derive(Debug, Default)]
struct Wakers {
    /// Whether the task was woken since its last poll began.
    is_due: AtomicBool,
    own_side: AtomicWaker,
    call_side: AtomicWaker,
    /// Whether the threads of calls have polled their side yet.
    has_call_side: AtomicBool,
}

impl Wake for Wakers {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_due.store(true, Ordering::SeqCst);
        if IS_OWN.get() || !self.has_call_side.load(Ordering::Relaxed) {
            self.own_side.wake();
        } else {
            self.call_side.wake();
        }
    }
}

struct Task<T> {
    wakers: Arc<Wakers>,
    /// The same, as the future gets it.
    waker: Waker,
    stage: Mutex<Stage<T>>,
}

enum Stage<T> {
    Running(BoxFuture<'static, std::thread::Result<T>>),
    /// With its result or its panic, which the cluster's side passes on.
    Ended(std::thread::Result<T>),
    Gone,
}

impl<T> Task<T> {
    /// Polls the future if it is due, unless the other side does so just now. Says whether it has ended.
    fn poll(&self) -> bool {
        // With the one below: either the lock is found free here, or its holder finds the task due.
        fence(Ordering::SeqCst);
        let Ok(mut stage) = self.stage.try_lock() else { return false };
        if let Stage::Running(future) = &mut *stage
            && self.wakers.is_due.swap(false, Ordering::SeqCst)
            && let Poll::Ready(ended) = future.as_mut().poll(&mut Context::from_waker(&self.waker))
        {
            *stage = Stage::Ended(ended);
        }
        let has_ended = !matches!(*stage, Stage::Running(_));
        drop(stage);
        fence(Ordering::SeqCst);
        if !has_ended && self.wakers.is_due.load(Ordering::SeqCst) {
            self.waker.wake_by_ref();
        }
        has_ended
    }

    /// Waits for a poll that is under way.
    fn take(&self) -> Stage<T> {
        std::mem::replace(&mut self.stage.lock().unwrap_or_else(PoisonError::into_inner), Stage::Gone)
    }

    /// Polls the future on the threads of calls, until it has ended.
    async fn run_call_side(self: Arc<Self>, own: Handle) {
        poll_fn(|context| {
            self.wakers.call_side.register(context.waker());
            self.wakers.has_call_side.store(true, Ordering::Relaxed);
            let _entered = own.enter();
            if self.poll() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        self.wakers.own_side.wake();
    }
}

/// The side that owns the task.
struct OwnSide<T> {
    task: Arc<Task<T>>,
    threads: Threads,
    call_side: JoinSet<()>,
}

impl<T: Send + 'static> Future for OwnSide<T> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let OwnSide { task, threads, call_side } = self.get_mut();
        IS_OWN.set(true);
        task.wakers.own_side.register(context.waker());
        if let Some(calls) = threads.calls().filter(|_| call_side.is_empty()) {
            call_side.spawn_on(follow(Arc::clone(task).run_call_side(threads.own().clone())), calls);
        }
        if !task.poll() {
            return Poll::Pending;
        }
        match task.take() {
            Stage::Ended(Ok(result)) => Poll::Ready(result),
            Stage::Ended(Err(panic)) => resume_unwind(panic),
            Stage::Running(_) | Stage::Gone => unreachable!("it has ended, and is taken once"),
        }
    }
}

impl<T> Drop for OwnSide<T> {
    fn drop(&mut self) {
        drop(self.task.take());
    }
}
