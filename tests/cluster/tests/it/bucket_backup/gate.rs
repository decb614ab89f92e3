//! A proxy that holds a backup at a known point: just before it writes its index.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use shardloom_harness::until;

use super::proxy::{self, Verdict};

const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Default)]
struct GateState {
    is_reached: AtomicBool,
    is_open: AtomicBool,
}

/// Its threads end with the test's process.
pub(super) struct Gate {
    pub(super) endpoint: String,
    state: Arc<GateState>,
}

impl Gate {
    /// Forwards connections to `server`, and holds the requests that start with `request_line`.
    pub(super) fn start(server: SocketAddr, request_line: String) -> Result<Gate> {
        let state = Arc::<GateState>::default();
        let shared = Arc::clone(&state);
        let endpoint = proxy::start(server, move |line| {
            if line.starts_with(&request_line) {
                shared.is_reached.store(true, Ordering::SeqCst);
                until("the gate to open", TIMEOUT * 10, || is_set(&shared.is_open))
                    .expect("the test has ended by then");
            }
            Verdict::Forward
        })?;
        Ok(Gate { endpoint, state })
    }

    pub(super) fn wait_until_reached(&self) -> Result<()> {
        until("the backup to reach the gate", TIMEOUT, || is_set(&self.state.is_reached))
    }

    pub(super) fn open(&self) {
        self.state.is_open.store(true, Ordering::SeqCst);
    }
}

fn is_set(flag: &AtomicBool) -> Result<()> {
    ensure!(flag.load(Ordering::SeqCst), "not yet");
    Ok(())
}
