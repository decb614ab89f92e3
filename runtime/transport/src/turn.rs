//! The turn loop, which runs all of a node's [shared tasks](crate::threads) on one call thread.
//!
//! A packet and a sync cost about the same whatever they carry. So a turn first takes all input, and lets the
//! calls that it wakes run. Only then does it produce output, in the order of [`Phase`]. It never waits for a
//! timer, so a lone call is not delayed.

use std::cell::Cell;
use std::sync::Weak;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::yield_now;

/// The maximum number of times that a turn yields to calls and to the socket, so that steady input cannot
/// hold back its output.
const INPUT_ROUNDS_MAX: usize = 16;
/// The time after which a turn takes no more input. Among slow calls, a yield costs more than it saves.
const INPUT_DURATION_MAX: Duration = Duration::from_millis(4);
/// The longest chain of wakes that one step follows: socket, connection, stream and shell. The limit keeps a
/// large transfer from delaying the next step.
const HOPS_MAX: usize = 4;

thread_local! {
    /// Whether the turn loop is polling a task on this thread.
    static IS_IN_TURN: Cell<bool> = const { Cell::new(false) };
}

/// The steps in which a turn produces output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// The shell appends the writes of all calls to their logs.
    Append,
    /// Each stream writes its frames, and each connection then sends them together.
    Send,
    /// The log writer is woken. It comes last, because it would preempt this thread on a busy machine.
    Sync,
}

/// A task that the turn loop can poll.
pub(crate) trait TurnTask: Send + Sync {
    fn poll_in_turn(&self);
}

#[derive(Debug, Default)]
pub(crate) struct TurnLoop {
    /// The woken tasks. Each is listed at most once.
    woken: Mutex<Vec<Weak<dyn TurnTask>>>,
    first_wake: Notify,
    phases: [PhaseWaiters; 3],
    /// Whether a check has found tasks waiting for a phase since the last turn ended.
    is_overdue: AtomicBool,
}

#[derive(Debug, Default)]
struct PhaseWaiters {
    is_awaited: AtomicBool,
    reached: Notify,
}

impl PhaseWaiters {
    fn release(&self) {
        if self.is_awaited.swap(false, Ordering::SeqCst) {
            self.reached.notify_waiters();
        }
    }
}

impl TurnLoop {
    pub(crate) fn schedule(&self, task: Weak<dyn TurnTask>) {
        let mut woken = self.woken.lock();
        woken.push(task);
        if woken.len() == 1 {
            drop(woken);
            self.first_wake.notify_one();
        }
    }

    /// Waits until the turn reaches `phase`. The cluster threads have no turns, and only yield.
    pub(crate) async fn wait_for(&self, phase: Phase) {
        if !IS_IN_TURN.get() {
            return yield_now().await;
        }
        let waiters = &self.phases[phase as usize];
        let reached = waiters.reached.notified();
        waiters.is_awaited.store(true, Ordering::SeqCst);
        reached.await;
    }

    /// Ends a turn that was already unfinished at the previous check. Its tasks continue on the calling
    /// cluster thread.
    pub(crate) fn take_over(&self) {
        if self.has_output() && self.is_overdue.swap(true, Ordering::Relaxed) {
            self.phases.iter().for_each(PhaseWaiters::release);
        }
        // A blocked loop must not accumulate the tasks of closed connections.
        self.woken.lock().retain(|task| task.strong_count() > 0);
    }

    fn has_output(&self) -> bool {
        self.phases.iter().any(|waiters| waiters.is_awaited.load(Ordering::SeqCst))
    }

    fn has_input(&self) -> bool {
        !self.woken.lock().is_empty()
    }

    /// Runs turns until it is dropped. The tasks' timers belong to `cluster`.
    pub(crate) async fn run(&self, cluster: &Handle) {
        let mut tasks = Vec::new();
        loop {
            if !self.has_output() {
                match self.has_input() {
                    true => yield_now().await,
                    false => self.first_wake.notified().await,
                }
            }
            self.run_woken(&mut tasks, cluster);
            if !self.has_output() {
                continue;
            }
            self.gather_input(&mut tasks, cluster).await;
            for waiters in &self.phases {
                waiters.release();
                self.run_woken(&mut tasks, cluster);
            }
            self.is_overdue.store(false, Ordering::Relaxed);
        }
    }

    /// Yields to calls and to the socket, for as long as that brings input.
    async fn gather_input(&self, tasks: &mut Vec<Weak<dyn TurnTask>>, cluster: &Handle) {
        let deadline = Instant::now() + INPUT_DURATION_MAX;
        let mut was_busy = false;
        for _ in 0..INPUT_ROUNDS_MAX {
            yield_now().await;
            let is_busy = self.has_input();
            self.run_woken(tasks, cluster);
            // One yield runs only a part of many ready calls. Writes are worth a second try.
            let has_writes = self.phases[Phase::Append as usize].is_awaited.load(Ordering::Relaxed);
            let expects_more = is_busy || (was_busy && has_writes);
            if !expects_more || Instant::now() >= deadline {
                return;
            }
            was_busy = is_busy;
        }
    }

    /// Polls the woken tasks, and then the tasks that they wake. `tasks` is an empty buffer.
    fn run_woken(&self, tasks: &mut Vec<Weak<dyn TurnTask>>, cluster: &Handle) {
        for _ in 0..HOPS_MAX {
            std::mem::swap(tasks, &mut self.woken.lock());
            if tasks.is_empty() {
                return;
            }
            for task in tasks.drain(..).filter_map(|task| task.upgrade()) {
                let _entered = cluster.enter();
                IS_IN_TURN.set(true);
                task.poll_in_turn();
                IS_IN_TURN.set(false);
            }
        }
    }
}
