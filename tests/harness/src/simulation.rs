//! Adapts the harness to a process that runs under `tests/simulator`.

use std::sync::OnceLock;
use std::time::Duration;

static SIMULATION: OnceLock<Simulation> = OnceLock::new();

/// The differences from a run in real time. The simulator also has its own cache of compiled code.
pub struct Simulation {
    /// Takes a process ID and a signal number.
    pub send_signal: fn(i32, i32),
    /// The pause between a client's operations. Computation takes no simulated time, so nothing else would
    /// limit the load.
    pub think_time: Duration,
    /// The timeout of calls to shared objects through faulty nodes.
    pub call_timeout: Duration,
}

impl Simulation {
    /// Applies to the whole process. Later calls have no effect.
    pub fn enable(self) {
        SIMULATION.get_or_init(|| self);
    }

    pub(crate) fn current() -> Option<&'static Simulation> {
        SIMULATION.get()
    }
}

/// Pauses a simulated client. Does nothing in real time.
pub fn think() {
    if let Some(simulation) = Simulation::current() {
        std::thread::sleep(simulation.think_time);
    }
}
