//! Passes the turn from thread to thread. When no thread is runnable, the clock jumps to the next deadline.

use std::cell::Cell;
use std::sync::atomic::Ordering;

use libc::{c_int, pid_t};

use crate::network;
use crate::system::{self, EPOLL_FD};
use crate::world::{Event, MICROSECOND, MILLISECOND, NEVER, Thread, world};

/// The time that each turn takes. Without it, a thread that spins would stop the clock.
const TURN_TIME: u64 = 5 * MICROSECOND;
/// The longest stall of a thread, which is well below a heartbeat interval.
const STALL_MAX: u64 = 20 * MILLISECOND;
/// One in this many wakeups ends the turn of the waking thread.
const PREEMPT_ONE_IN: u64 = 8;
/// While threads are runnable, one in this many switches checks for I/O.
const POLL_ONE_IN: u64 = 4;
/// The longest real time until the exit of the running process is noticed.
const EXIT_POLL_MS: c_int = 2;
/// The real time after which a turn counts as stuck. Turns take less than a second, except to compile a
/// guest.
const TURN_MS_MAX: c_int = 60_000;

thread_local! {
    /// The slot of a simulated thread while it runs its program's code.
    static SLOT: Cell<Option<usize>> = const { Cell::new(None) };
}

/// A simulated thread that is inside this library. Meanwhile, its calls to the C library are real.
pub(crate) struct Turn {
    slot: usize,
}

impl Drop for Turn {
    fn drop(&mut self) {
        SLOT.set(Some(self.slot));
    }
}

/// Runs `action` with the real C library. No other thread runs, and no simulated time passes.
pub fn unsimulated<T>(action: impl FnOnce() -> T) -> T {
    let _turn = Turn::enter();
    action()
}

impl Turn {
    /// Returns `None` if the thread is not simulated, or is already inside this library.
    pub(crate) fn enter() -> Option<Turn> {
        SLOT.take().map(|slot| Turn { slot })
    }

    /// Makes the current thread a simulated one, and waits for its first turn.
    pub(crate) fn first(slot: usize) -> Turn {
        let turn = Turn { slot };
        turn.wait_for_turn();
        turn.raise_pending_signal();
        turn
    }

    pub(crate) fn thread(&self) -> &'static Thread {
        &world().threads[self.slot]
    }

    pub(crate) fn process(&self) -> pid_t {
        self.thread().process.get()
    }

    /// Lets other threads run until `event` occurs or `deadline` passes. Returns whether it has occurred.
    pub(crate) fn wait(&self, event: Event, deadline: u64) -> bool {
        let thread = self.thread();
        thread.event.set(event);
        loop {
            thread.deadline.set(deadline);
            let next = choose();
            if next != self.slot {
                give_turn(next);
                self.wait_for_turn();
            }
            self.raise_pending_signal();
            let has_occurred = thread.event.get() != event;
            if has_occurred || world().now.get() >= deadline {
                thread.event.set(Event::None);
                return has_occurred;
            }
        }
    }

    pub(crate) fn sleep(&self, span: u64) {
        self.wait(Event::None, world().now.get().saturating_add(span));
    }

    /// Sometimes ends the turn, as a kernel may when a thread wakes another.
    pub(crate) fn maybe_preempt(&self) {
        let world = world();
        if world.random.one_in(world.timing.get().stall_one_in) {
            self.sleep(world.random.up_to(STALL_MAX));
        } else if world.random.one_in(PREEMPT_ONE_IN) {
            self.sleep(0);
        }
    }

    /// Causes one [`Event::Io`] for this thread when the descriptor is ready.
    pub(crate) fn watch(&self, fd: c_int, events: c_int) {
        let mut event =
            libc::epoll_event { events: (events | libc::EPOLLONESHOT) as u32, u64: self.slot as u64 };
        // SAFETY: the pointer refers to an event.
        unsafe {
            if libc::epoll_ctl(EPOLL_FD, libc::EPOLL_CTL_MOD, fd, &mut event) < 0 {
                libc::epoll_ctl(EPOLL_FD, libc::EPOLL_CTL_ADD, fd, &mut event);
            }
        }
    }

    /// Wakes up to `count` threads of this process, and returns their number.
    pub(crate) fn notify(&self, event: Event, count: usize) -> usize {
        let waiting = world().threads_of(self.process()).filter(|thread| thread.event.get() == event);
        waiting.take(count).inspect(|thread| wake(thread)).count()
    }

    /// Ends the thread's last turn.
    pub(crate) fn exit(self) {
        self.notify(Event::ThreadExit(self.thread().handle.get()), usize::MAX);
        // SAFETY: this call has no preconditions.
        world().exiting_thread.set((self.process(), unsafe { libc::gettid() }));
        free(self.thread());
        std::mem::forget(self);
        give_turn(choose());
    }

    fn wait_for_turn(&self) {
        system::take_flag(&self.thread().turn);
        // An exiting thread still frees memory, which would race with this thread's allocations.
        let (process, thread) = world().exiting_thread.take();
        // SAFETY: signal 0 only checks that the thread exists.
        while thread != 0 && unsafe { libc::syscall(libc::SYS_tgkill, process, thread, 0) } == 0 {
            std::thread::yield_now();
        }
    }

    fn raise_pending_signal(&self) {
        let signal = self.thread().signal.take();
        if signal != 0 {
            // SAFETY: the program must be prepared for a signal at any time.
            unsafe { libc::raise(signal) };
        }
    }
}

/// Returns the slot that [`add_thread`] can fill next.
pub(crate) fn free_slot() -> usize {
    let slot = world().threads.iter().position(|thread| thread.process.get() == 0);
    slot.expect("the simulation has more than THREADS_MAX threads")
}

pub(crate) fn add_thread(slot: usize, process: pid_t) -> &'static Thread {
    let thread = &world().threads[slot];
    world().threads_used.update(|used| used.max(slot + 1));
    thread.process.set(process);
    wake(thread);
    thread
}

fn wake(thread: &Thread) {
    thread.event.set(Event::None);
    thread.deadline.set(0);
}

fn free(thread: &Thread) {
    thread.process.take();
    thread.paused.take();
    thread.signal.take();
    thread.cpu_time.take();
    thread.handle.take();
    thread.event.set(Event::None);
    thread.deadline.set(NEVER);
}

/// Frees the threads of a process that has exited, and wakes its parent.
pub(crate) fn remove_process(process: pid_t) {
    world().threads_of(process).for_each(free);
    world().used_threads().iter().filter(|thread| thread.event.get() == Event::ProcessExit).for_each(wake);
}

/// Passes the turn on whenever a process exits during its turn. Runs on a thread that is not simulated.
pub(crate) fn watch_exits() -> ! {
    let running_process = || world().running_process.load(Ordering::SeqCst);
    let (mut last_switch, mut turn_ms) = (0, 0);
    loop {
        let process = running_process();
        let switch = world().switches.load(Ordering::Relaxed);
        turn_ms = if switch == last_switch { turn_ms + EXIT_POLL_MS } else { 0 };
        last_switch = switch;
        if turn_ms > TURN_MS_MAX && !world().disturbed.load(Ordering::Relaxed) {
            eprintln!("process {process} spins, or blocks in a call that is not simulated");
            std::process::exit(1);
        }
        if system::has_exited(process, EXIT_POLL_MS) && running_process() == process {
            remove_process(process);
            give_turn(choose());
        }
    }
}

pub(crate) fn give_turn(slot: usize) {
    let thread = &world().threads[slot];
    world().running_process.store(thread.process.get(), Ordering::SeqCst);
    system::set_flag(&thread.turn);
}

/// Returns the slot of the thread that runs next.
fn choose() -> usize {
    let world = world();
    let unpaused = || world.used_threads().iter().enumerate().filter(|(_, thread)| !thread.paused.get());
    let runnable = || unpaused().filter(|(_, thread)| thread.deadline.get() <= world.now.get());
    world.advance(TURN_TIME);
    network::deliver();
    if world.random.one_in(POLL_ONE_IN) || runnable().next().is_none() {
        poll_io();
    }
    loop {
        let choice = (runnable().count() as u64).checked_sub(1).map(|last| world.random.up_to(last));
        if let Some((slot, _)) = choice.and_then(|choice| runnable().nth(choice as usize)) {
            world.switches.fetch_add(1, Ordering::Relaxed);
            world.hashes.schedule.add(world.now.get() ^ (slot as u64).reverse_bits());
            return slot;
        }
        let deadlines = unpaused().map(|(_, thread)| thread.deadline.get());
        let next = deadlines.fold(world.packets.next_arrival.get(), u64::min);
        assert!(next != NEVER, "all simulated threads are blocked");
        world.now.set(next);
        if network::deliver() {
            poll_io();
        }
    }
}

/// Wakes the threads whose descriptors are ready.
fn poll_io() {
    let mut events = [libc::epoll_event { events: 0, u64: 0 }; 16];
    let mut count = events.len();
    while count == events.len() {
        // SAFETY: the array has the given length.
        count =
            unsafe { libc::epoll_wait(EPOLL_FD, events.as_mut_ptr(), events.len() as _, 0) }.max(0) as usize;
        let threads = events[..count].iter().map(|event| &world().threads[event.u64 as usize]);
        threads.filter(|thread| thread.event.get() == Event::Io).for_each(wake);
    }
}
