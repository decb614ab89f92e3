//! Decides which threads run the transport's tasks.
//!
//! A node has dedicated cluster threads, so that it stays responsive to its peers however busy its calls are.
//! But a write passes through several tasks, and waking another thread costs more than running most of them.
//! So these tasks are *shared*: a task woken on a cluster thread runs there, and a task woken anywhere else
//! runs on a call thread. The cluster threads take over any task that the call threads have left waiting for
//! a whole [`TAKEOVER_INTERVAL`], along with the tasks that it wakes.
//!
//! A shared task is one future behind a lock. The [turn loop](crate::turn) polls it on the call threads, and
//! a tokio task of its own polls it on the cluster threads. So one slow task does not stall the others for
//! long.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use futures::task::AtomicWaker;
use shardloom_threads::{CallThreads, run_on_call_threads};
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::task::coop::unconstrained;

use crate::class::TrafficClass;
use crate::turn::{Phase, TurnLoop, TurnTask};

/// The interval between checks for waiting shared tasks and packets. They wait for a call thread for at most
/// twice this time. A heartbeat, sent every 100 ms, incurs this wait once on each node.
pub(crate) const TAKEOVER_INTERVAL: Duration = Duration::from_millis(10);

thread_local! {
    /// Whether this is a cluster thread.
    static IS_CLUSTER_THREAD: Cell<bool> = const { Cell::new(false) };
}

pub(crate) fn is_cluster_thread() -> bool {
    IS_CLUSTER_THREAD.get()
}

/// A handle to a node's cluster threads and call threads. Clones refer to the same threads.
#[derive(Clone, Debug)]
pub struct NodeThreads(Arc<NodeThreadsInner>);

#[derive(Debug)]
struct NodeThreadsInner {
    cluster: Handle,
    /// Until this is set, everything runs on the cluster threads.
    calls: OnceLock<CallThreads>,
    shared: Mutex<Vec<Weak<SharedWakers>>>,
    turn: TurnLoop,
}

impl NodeThreads {
    pub(crate) fn new(cluster: Handle) -> NodeThreads {
        NodeThreads(Arc::new(NodeThreadsInner {
            cluster,
            calls: OnceLock::new(),
            shared: Mutex::default(),
            turn: TurnLoop::default(),
        }))
    }

    /// Returns the cluster threads.
    pub(crate) fn cluster(&self) -> &Handle {
        &self.0.cluster
    }

    /// Returns the active call threads, once they are set.
    pub(crate) fn calls(&self) -> Option<&Handle> {
        self.0.calls.get().map(CallThreads::active)
    }

    /// Sets the call threads, and returns false if they were already set. From then on,
    /// [`NodeThreads::run_turns`] must run there, and [`NodeThreads::take_over`] must be called periodically.
    pub(crate) fn set_calls(&self, calls: CallThreads) -> bool {
        self.0.calls.set(calls).is_ok()
    }

    /// Runs the turn loop. Must be polled on the call threads.
    pub(crate) async fn run_turns(self) {
        // A task that ran out of tokio's budget would be woken only when its call thread is idle, and the
        // cluster threads would not see it waiting. The loop has limits of its own.
        run_on_call_threads(unconstrained(async move { self.0.turn.run(self.cluster()).await })).await;
    }

    /// Lets other work run until the current turn reaches `phase`. Shared tasks must use this instead of
    /// tokio's `yield_now`, which would stall with a blocked call thread.
    pub async fn wait_for(&self, phase: Phase) {
        self.0.turn.wait_for(phase).await;
    }

    /// Spawns a shared task, which must keep each poll short. Its timers and the tasks that it spawns belong
    /// to the cluster threads, wherever it runs.
    pub fn spawn_shared<T: Send + 'static>(
        &self,
        tasks: &mut JoinSet<T>,
        task: impl Future<Output = T> + Send + 'static,
    ) {
        tasks.spawn_on(self.share(task), self.cluster());
    }

    /// Spawns a task that carries messages of `class`. The task is shared if calls wait for such messages.
    pub fn spawn_for(
        &self,
        class: TrafficClass,
        tasks: &mut JoinSet<()>,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        tasks.spawn_on(self.run_for(class, task), self.cluster());
    }

    /// Like `spawn_for`, but returns a future, which must be polled on the cluster threads.
    pub(crate) fn run_for<T: Send + 'static>(
        &self,
        class: TrafficClass,
        task: impl Future<Output = T> + Send + 'static,
    ) -> BoxFuture<'static, T> {
        match class {
            TrafficClass::Appends | TrafficClass::Requests => self.share(task).boxed(),
            TrafficClass::Control | TrafficClass::Bulk | TrafficClass::Join => task.boxed(),
        }
    }

    /// Turns `task` into a shared task, and returns the side that must be polled on the cluster threads.
    ///
    /// # Cancel safety
    /// Dropping the future drops `task` before it returns.
    pub(crate) fn share<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        task: F,
    ) -> impl Future<Output = T> + Send + 'static + use<T, F> {
        let stage = Mutex::new(TaskStage::Running(AssertUnwindSafe(task).catch_unwind().boxed()));
        let task = Arc::new_cyclic(|task: &Weak<SharedTask<T>>| {
            let wakers = Arc::new(SharedWakers {
                is_woken: AtomicBool::new(true),
                is_scheduled: AtomicBool::new(false),
                is_overdue: AtomicBool::new(false),
                cluster_side: AtomicWaker::new(),
                task: task.clone(),
                threads: self.clone(),
            });
            SharedTask { waker: Waker::from(Arc::clone(&wakers)), wakers, stage }
        });
        let mut shared = self.0.shared.lock().unwrap_or_else(PoisonError::into_inner);
        shared.retain(|wakers| wakers.strong_count() > 0);
        shared.push(Arc::downgrade(&task.wakers));
        ClusterSide { task }
    }

    /// Takes over the shared tasks that were already waiting at the previous check. Must be called on a
    /// cluster thread.
    pub(crate) fn take_over(&self) {
        IS_CLUSTER_THREAD.set(true);
        self.0.turn.take_over();
        let shared = self.0.shared.lock().unwrap_or_else(PoisonError::into_inner);
        for wakers in shared.iter().filter_map(Weak::upgrade) {
            if wakers.is_woken.load(Ordering::SeqCst) && wakers.is_overdue.swap(true, Ordering::Relaxed) {
                wakers.cluster_side.wake();
            }
        }
    }
}

/// The wakers of the two sides of a shared task.
#[derive(Debug)]
struct SharedWakers {
    /// Whether the task has been woken since its last poll started.
    is_woken: AtomicBool,
    /// Whether the turn loop has the task in its list.
    is_scheduled: AtomicBool,
    /// Whether a check has found the task waiting since the call threads last polled it.
    is_overdue: AtomicBool,
    cluster_side: AtomicWaker,
    task: Weak<dyn TurnTask>,
    threads: NodeThreads,
}

impl Wake for SharedWakers {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_woken.store(true, Ordering::SeqCst);
        if IS_CLUSTER_THREAD.get() || self.threads.0.calls.get().is_none() {
            self.cluster_side.wake();
        } else if !self.is_scheduled.swap(true, Ordering::SeqCst) {
            self.threads.0.turn.schedule(self.task.clone());
        }
    }
}

struct SharedTask<T> {
    wakers: Arc<SharedWakers>,
    /// `wakers` as a `Waker`, for polling the future.
    waker: Waker,
    stage: Mutex<TaskStage<T>>,
}

enum TaskStage<T> {
    Running(BoxFuture<'static, std::thread::Result<T>>),
    /// The task's result or panic, which the cluster side propagates.
    Finished(std::thread::Result<T>),
    Consumed,
}

impl<T> SharedTask<T> {
    /// Polls the future if it has been woken, unless the other side is polling it. Returns whether it has
    /// finished.
    fn poll(&self) -> bool {
        // Pairs with the fence below: either this thread finds the lock free, or its holder sees that the
        // task was woken.
        fence(Ordering::SeqCst);
        let Ok(mut stage) = self.stage.try_lock() else { return false };
        if let TaskStage::Running(future) = &mut *stage
            && self.wakers.is_woken.swap(false, Ordering::SeqCst)
            && let Poll::Ready(result) = future.as_mut().poll(&mut Context::from_waker(&self.waker))
        {
            *stage = TaskStage::Finished(result);
        }
        let is_finished = !matches!(*stage, TaskStage::Running(_));
        drop(stage);
        fence(Ordering::SeqCst);
        if !is_finished && self.wakers.is_woken.load(Ordering::SeqCst) {
            self.waker.wake_by_ref();
        }
        is_finished
    }

    /// Takes the task's stage, after waiting for any poll in progress.
    fn take(&self) -> TaskStage<T> {
        std::mem::replace(&mut self.stage.lock().unwrap_or_else(PoisonError::into_inner), TaskStage::Consumed)
    }
}

impl<T: Send> TurnTask for SharedTask<T> {
    fn poll_in_turn(&self) {
        self.wakers.is_scheduled.store(false, Ordering::SeqCst);
        self.wakers.is_overdue.store(false, Ordering::Relaxed);
        if self.poll() {
            self.wakers.cluster_side.wake();
        }
    }
}

/// The cluster threads' side of a shared task, which owns the task.
struct ClusterSide<T> {
    task: Arc<SharedTask<T>>,
}

impl<T: Send + 'static> Future for ClusterSide<T> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let task = &self.task;
        IS_CLUSTER_THREAD.set(true);
        task.wakers.cluster_side.register(context.waker());
        if !task.poll() {
            return Poll::Pending;
        }
        match task.take() {
            TaskStage::Finished(Ok(result)) => Poll::Ready(result),
            TaskStage::Finished(Err(panic)) => resume_unwind(panic),
            TaskStage::Running(_) | TaskStage::Consumed => unreachable!("it has ended, and is taken once"),
        }
    }
}

impl<T> Drop for ClusterSide<T> {
    fn drop(&mut self) {
        drop(self.task.take());
    }
}
