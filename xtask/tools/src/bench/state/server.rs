//! Runs a third-party server as a child process, if it is installed.

use std::fs::File;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use shardloom_harness::until;

/// The time that a server may take to start listening.
const READY_TIMEOUT: Duration = Duration::from_secs(30);

/// A running server, which is killed on drop.
pub(crate) struct ServerProcess(Child);

impl ServerProcess {
    /// Starts a server with its output redirected to a log file in `directory`.
    pub(crate) fn start(command: &mut Command, directory: &Path) -> Result<ServerProcess> {
        std::fs::create_dir_all(directory)?;
        let log = File::create(directory.join("log"))?;
        let command = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        Ok(ServerProcess(
            command.spawn().with_context(|| format!("cannot start {:?}", command.get_program()))?,
        ))
    }

    pub(crate) fn pid(&self) -> u32 {
        self.0.id()
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns whether a program is installed. If not, prints how to install it.
pub(crate) fn is_installed(program: &str, install: &str) -> bool {
    let found = Command::new(program).arg("--version").stdout(Stdio::null()).stderr(Stdio::null()).status();
    let found = found.is_ok_and(|status| status.success());
    if !found {
        eprintln!("left out: {program} is not installed (`{install}`)");
    }
    found
}

/// Returns a loopback address with a free port.
pub(crate) fn free_address() -> Result<SocketAddr> {
    Ok(TcpListener::bind(("127.0.0.1", 0))?.local_addr()?)
}

/// Waits until `address` accepts connections.
pub(crate) fn wait_for(address: SocketAddr) -> Result<()> {
    until("a server to listen", READY_TIMEOUT, || Ok(TcpStream::connect(address).map(drop)?))
}
