//! A thread that increments the engines' epochs on every tick, so that running guests yield.
//!
//! When no guest has run for a while, the thread parks until the next call. An idle host therefore costs
//! nothing, and a busy host does not have to wake a thread for every call.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, JoinHandle, Thread};
use std::time::Duration;

use wasmtime::Engine;

/// The number of idle ticks after which the thread parks.
const IDLE_TICKS: u32 = 50;

#[derive(Debug)]
pub(crate) struct Ticker {
    state: Arc<TickerState>,
    thread: Thread,
    handle: Option<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct TickerState {
    /// The number of running guests.
    running: AtomicUsize,
    asleep: AtomicBool,
    stop: AtomicBool,
}

/// Keeps the ticker running until dropped.
#[derive(Debug)]
pub(crate) struct TickGuard<'a>(&'a TickerState);

impl Ticker {
    pub(crate) fn start(engines: Vec<Engine>, tick: Duration) -> io::Result<Ticker> {
        let state = Arc::new(TickerState::default());
        let shared_state = Arc::clone(&state);
        let handle = thread::Builder::new()
            .name("guest-clock".to_owned())
            .spawn(move || run(&engines, tick, &shared_state))?;
        Ok(Ticker { state, thread: handle.thread().clone(), handle: Some(handle) })
    }

    /// Keeps the ticker running until the guard is dropped.
    pub(crate) fn keep_ticking(&self) -> TickGuard<'_> {
        self.state.running.fetch_add(1, Ordering::SeqCst);
        if self.state.asleep.load(Ordering::SeqCst) {
            self.thread.unpark();
        }
        TickGuard(&self.state)
    }
}

impl Drop for TickGuard<'_> {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Drop for Ticker {
    fn drop(&mut self) {
        self.state.stop.store(true, Ordering::SeqCst);
        self.thread.unpark();
        if let Some(handle) = self.handle.take() {
            // The thread never panics, and exits on its next tick.
            let _ = handle.join();
        }
    }
}

fn run(engines: &[Engine], tick: Duration, state: &TickerState) {
    let mut idle_ticks = 0;
    while !state.stop.load(Ordering::SeqCst) {
        thread::sleep(tick);
        engines.iter().for_each(Engine::increment_epoch);
        idle_ticks = if state.running.load(Ordering::SeqCst) == 0 { idle_ticks + 1 } else { 0 };
        if idle_ticks >= IDLE_TICKS {
            // Either this thread sees a guest that is starting concurrently, or that guest sees `asleep`.
            state.asleep.store(true, Ordering::SeqCst);
            while state.running.load(Ordering::SeqCst) == 0 && !state.stop.load(Ordering::SeqCst) {
                thread::park();
            }
            state.asleep.store(false, Ordering::SeqCst);
            idle_ticks = 0;
        }
    }
}
