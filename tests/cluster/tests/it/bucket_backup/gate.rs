//! A proxy that holds a backup at a known point: just before it writes its index.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use shardloom_harness::until;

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
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let gate = Gate { endpoint: format!("http://{}", listener.local_addr()?), state: Arc::default() };
        let state = Arc::clone(&gate.state);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let (state, request_line) = (Arc::clone(&state), request_line.clone());
                thread::spawn(move || forward(client, server, &request_line, &state));
            }
        });
        Ok(gate)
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

fn forward(mut client: TcpStream, server: SocketAddr, request_line: &str, state: &GateState) -> Result<()> {
    let mut upstream = TcpStream::connect(server)?;
    let (mut responses, mut to_client) = (upstream.try_clone()?, client.try_clone()?);
    thread::spawn(move || {
        let _ = io::copy(&mut responses, &mut to_client);
        to_client.shutdown(Shutdown::Both)
    });
    // The client waits for each response, so a request always starts a new read.
    let mut buffer = vec![0; 64 << 10];
    while let count @ 1.. = client.read(&mut buffer)? {
        if buffer[..count].starts_with(request_line.as_bytes()) {
            state.is_reached.store(true, Ordering::SeqCst);
            until("the gate to open", TIMEOUT * 10, || is_set(&state.is_open))?;
        }
        upstream.write_all(&buffer[..count])?;
    }
    Ok(upstream.shutdown(Shutdown::Both)?)
}
