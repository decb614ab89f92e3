//! Starts the single thread and the pool, and tracks which of them is active.

use std::cell::RefCell;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock, Weak, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use tokio::runtime::{Builder, Handle, Runtime};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::meter::{self, ThreadMeters};
use crate::policy::PoolPolicy;
use crate::stages;
use crate::thread_kind::ThreadKind;

/// The interval at which thread usage is sampled. A burst waits one or two intervals for the pool.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// The idle timeout of a blocking thread. The allocator keeps pages for each thread, and an idle thread
/// never reclaims the blocks that others free in them. When it exits, the other threads can use its pages.
pub const BLOCKING_IDLE_MAX: Duration = Duration::from_millis(20);

thread_local! {
    /// The runtimes that this thread belongs to.
    static CURRENT: RefCell<Weak<RuntimePair>> = const { RefCell::new(Weak::new()) };
}

/// The single-threaded runtime and the pool.
#[derive(Debug)]
pub(crate) struct RuntimePair {
    single: Handle,
    /// Set before any task runs.
    pool: OnceLock<Handle>,
    pool_is_active: AtomicBool,
    /// Whether the pool was required since the last sample.
    pool_is_required: AtomicBool,
    meters: ThreadMeters,
    pub(crate) disk_reads: DiskReads,
}

/// The state with which `read_disk` predicts whether reads will wait for the disk.
#[derive(Debug, Default)]
pub(crate) struct DiskReads {
    pub(crate) cold_reads_left: AtomicU32,
    pub(crate) waiting_threads: AtomicU32,
}

impl RuntimePair {
    /// Returns the runtimes that this thread belongs to.
    pub(crate) fn current() -> Option<Arc<RuntimePair>> {
        CURRENT.with_borrow(Weak::upgrade)
    }

    pub(crate) fn active(&self) -> ThreadKind {
        if self.pool_is_active.load(Ordering::Relaxed) { ThreadKind::Pool } else { ThreadKind::Single }
    }

    pub(crate) fn handle(&self, kind: ThreadKind) -> &Handle {
        match kind {
            ThreadKind::Single => &self.single,
            ThreadKind::Pool => self.pool.wait(),
        }
    }

    /// Moves calls to the pool at once, whatever the load.
    pub(crate) fn require_pool(&self) {
        self.pool_is_required.store(true, Ordering::Relaxed);
        self.pool_is_active.store(true, Ordering::Relaxed);
    }

    async fn run_policy(self: Arc<Self>, pool_threads: usize) {
        let (mut policy, mut sampled_at) = (PoolPolicy::new(pool_threads), Instant::now());
        loop {
            tokio::time::sleep(SAMPLE_INTERVAL).await;
            let (kind, now) = (policy.active(), Instant::now());
            let (usage, interval) = (self.meters.read(kind), now - std::mem::replace(&mut sampled_at, now));
            policy.record_sample(usage, interval);
            if self.pool_is_required.swap(false, Ordering::Relaxed) {
                policy.require_pool();
            }
            if policy.active() != kind {
                tracing::debug!(to = ?policy.active(), spent = ?usage, within = ?interval, "moving calls to another thread pool");
            }
            self.pool_is_active.store(policy.active() == ThreadKind::Pool, Ordering::Relaxed);
        }
    }
}

/// The owner of the call threads. Dropping it waits for them to exit. Spawned tasks run in the pool, unless
/// they [migrate](crate::run_on_call_threads) with the calls.
#[derive(Debug)]
pub struct CallRuntime {
    // Drop order matters: both runtimes are signalled to stop before the single thread is waited for.
    shutdown: DropGuard,
    pool: Runtime,
    exit_waiter: ExitWaiter,
    runtimes: Arc<RuntimePair>,
}

/// A guard that waits for the single thread to exit when dropped.
#[derive(Debug)]
struct ExitWaiter {
    /// Never receives a value. The thread drops the sender when it exits.
    running: mpsc::Receiver<()>,
    wait_max: Duration,
}

impl Drop for ExitWaiter {
    fn drop(&mut self) {
        let _ = self.running.recv_timeout(self.wait_max);
    }
}

impl CallRuntime {
    /// Starts the threads. With a pool of one thread, calls leave the single thread only to wait for the
    /// disk. Fails if the system is out of threads or file descriptors.
    pub fn start(pool_threads: usize) -> io::Result<CallRuntime> {
        let mut single = Builder::new_current_thread();
        let single = configure(&mut single).build()?;
        let runtimes = Arc::new(RuntimePair {
            single: single.handle().clone(),
            pool: OnceLock::new(),
            pool_is_active: AtomicBool::new(false),
            pool_is_required: AtomicBool::new(false),
            meters: ThreadMeters::default(),
            disk_reads: DiskReads::default(),
        });
        let (mut pool, pool_ref, single_ref) =
            (Builder::new_multi_thread(), Arc::downgrade(&runtimes), Arc::downgrade(&runtimes));
        pool.worker_threads(pool_threads).on_thread_start(move || CURRENT.set(pool_ref.clone()));
        let pool = configure(&mut pool).build()?;
        runtimes.pool.get_or_init(|| pool.handle().clone());

        let (shutdown, (is_running, running_rx)) = (CancellationToken::new(), mpsc::sync_channel(0));
        let shutdown_signal = shutdown.clone().cancelled_owned();
        thread::Builder::new().name("calls".to_owned()).spawn(move || {
            CURRENT.set(single_ref);
            ThreadKind::Single.set_current();
            on_unpark();
            single.block_on(shutdown_signal);
            drop((single, is_running));
        })?;
        // The task stops when the pool does.
        drop(pool.spawn(Arc::clone(&runtimes).run_policy(pool_threads)));
        Ok(CallRuntime {
            shutdown: shutdown.drop_guard(),
            pool,
            exit_waiter: ExitWaiter { running: running_rx, wait_max: Duration::MAX },
            runtimes,
        })
    }

    /// Returns a handle to the pool.
    pub fn handle(&self) -> &Handle {
        self.pool.handle()
    }

    /// Runs a future on this thread, like [`Runtime::block_on`] on the pool.
    pub fn block_on<F: Future>(&self, future: F) -> F::Output {
        CURRENT.set(Arc::downgrade(&self.runtimes));
        self.pool.block_on(future)
    }

    /// Cancels all tasks, and waits at most `wait` for the threads to exit.
    pub fn shutdown_timeout(mut self, wait: Duration) {
        let started = Instant::now();
        drop(self.shutdown);
        self.pool.shutdown_timeout(wait);
        self.exit_waiter.wait_max = wait.saturating_sub(started.elapsed());
    }
}

fn configure(builder: &mut Builder) -> &mut Builder {
    let on_park = || {
        meter::on_park();
        stages::on_park();
    };
    builder.thread_keep_alive(BLOCKING_IDLE_MAX);
    builder.enable_all().on_thread_unpark(on_unpark).on_thread_park(on_park)
}

fn on_unpark() {
    if let Some(runtimes) = RuntimePair::current() {
        runtimes.meters.on_unpark();
    }
}

/// A handle to the threads that run calls, usable from any thread. Clones refer to the same threads.
#[derive(Clone, Debug)]
pub struct CallThreads(CallThreadsInner);

#[derive(Clone, Debug)]
enum CallThreadsInner {
    Adaptive(Arc<RuntimePair>),
    Fixed(Handle),
}

impl CallThreads {
    /// Returns the threads of the current [`CallRuntime`]. In any other runtime, calls stay on that runtime.
    ///
    /// # Panics
    /// Panics outside a runtime.
    pub fn current() -> CallThreads {
        CallThreads(
            RuntimePair::current()
                .map_or_else(|| CallThreadsInner::Fixed(Handle::current()), CallThreadsInner::Adaptive),
        )
    }

    /// Returns the runtime that currently runs calls.
    pub fn active(&self) -> &Handle {
        match &self.0 {
            CallThreadsInner::Adaptive(runtimes) => runtimes.handle(runtimes.active()),
            CallThreadsInner::Fixed(handle) => handle,
        }
    }

    /// Returns the number of threads that currently run calls.
    pub fn active_count(&self) -> usize {
        self.active().metrics().num_workers()
    }

    /// Returns whether the current thread is a call thread, active or not.
    pub fn is_current(&self) -> bool {
        let current = Handle::current().id();
        match &self.0 {
            CallThreadsInner::Adaptive(runtimes) => runtimes.handle(ThreadKind::current()).id() == current,
            CallThreadsInner::Fixed(handle) => handle.id() == current,
        }
    }
}

impl From<Handle> for CallThreads {
    fn from(handle: Handle) -> CallThreads {
        CallThreads(CallThreadsInner::Fixed(handle))
    }
}
