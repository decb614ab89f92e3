//! One node's process, its data directory and its log.

use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};

use crate::network::Addresses;
use crate::simulation::Simulation;
use crate::wait::{FatalError, until};
use crate::{artefacts, compile_cache};

/// The number of log bytes printed when a test fails.
const LOG_TAIL_BYTES: usize = 6_000;
/// The time allowed for all threads of a process to stop. An fdatasync in progress must finish first.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(30);

/// A node process that can be started, killed, paused, and restarted on the same data.
pub struct NodeProcess {
    /// The zero-based index in the cluster.
    pub index: usize,
    pub addresses: Addresses,
    /// The prefix of the command line. If empty, the binary is run directly.
    pub launcher: Vec<String>,
    /// Environment variables, which take effect at the next start.
    pub environment: Vec<(String, String)>,
    /// The binary for the next start. `None` selects the binary under test.
    pub binary: Option<PathBuf>,
    directory: PathBuf,
    child: Option<Child>,
}

impl NodeProcess {
    /// Creates a node without starting it.
    pub fn new(index: usize, addresses: Addresses, directory: &Path) -> Self {
        let (launcher, environment) = (Vec::new(), Vec::new());
        let directory = directory.to_owned();
        Self { index, addresses, launcher, environment, binary: None, directory, child: None }
    }

    pub fn data_directory(&self) -> PathBuf {
        self.directory.join(format!("node-{}", self.index + 1))
    }

    pub fn log_path(&self) -> PathBuf {
        self.directory.join(format!("node-{}.log", self.index + 1))
    }

    /// Returns whether the process was started, and the harness has not killed it or waited for it since.
    pub fn is_started(&self) -> bool {
        self.child.is_some()
    }

    /// Returns whether the process is alive. This is false if it has exited on its own.
    pub fn is_running(&self) -> bool {
        let state = self.pid().and_then(|pid| task_state(Path::new(&format!("/proc/{pid}"))).ok());
        state.is_some_and(|state| state != 'Z')
    }

    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Starts the node with its addresses and `flags`. Fails if it is already running.
    pub fn start(&mut self, flags: &[String]) -> Result<()> {
        if self.child.is_some() {
            bail!("node {} is already running", self.index);
        }
        let log = OpenOptions::new().create(true).append(true).open(self.log_path())?;
        let binary = self.binary.clone().map_or_else(artefacts::binary, Ok)?;
        let mut command = match self.launcher.split_first() {
            Some((program, args)) => {
                let mut command = Command::new(program);
                command.args(args).arg(binary);
                command
            }
            None => Command::new(binary),
        };
        command.arg("node").arg("--data").arg(self.data_directory());
        command.args(["--http", &self.addresses.http.to_string()]);
        command.args(["--peer", &self.addresses.peer.to_string()]);
        command.args(["--gossip", &self.addresses.gossip.to_string()]);
        command.args(flags);
        clean_environment(&mut command, &self.directory);
        command.envs(self.environment.iter().cloned());
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        self.child = Some(command.spawn().context("cannot start the node")?);
        Ok(())
    }

    /// Kills the process with SIGKILL. Unlike in a power loss, the kernel retains unsynced writes.
    pub fn kill(&mut self) -> Result<()> {
        let mut child = self.child.take().context("the node is not running")?;
        child.kill()?;
        child.wait()?;
        Ok(())
    }

    /// Pauses the process with SIGSTOP, and waits until all its threads have stopped.
    pub fn pause(&self) -> Result<()> {
        self.start_pause()?;
        self.wait_until_paused()
    }

    /// Sends SIGSTOP. The kernel delivers it to one thread. The others can answer requests until that thread
    /// is scheduled.
    pub(crate) fn start_pause(&self) -> Result<()> {
        self.signal(Signal::STOP)
    }

    /// Waits until every thread has stopped, so that no system call is in progress.
    pub(crate) fn wait_until_paused(&self) -> Result<()> {
        // The simulator pauses all threads as it sends the signal.
        if Simulation::current().is_some() {
            return Ok(());
        }
        let pid = self.pid().context("the node is not running")?;
        until(&format!("every thread of node {} to stop", self.index), PAUSE_TIMEOUT, || {
            for task in fs::read_dir(format!("/proc/{pid}/task"))? {
                let state = task_state(&task?.path())?;
                ensure!(state == 'T', "a thread is in state {state}");
            }
            Ok(())
        })
    }

    /// Resumes a paused process with SIGCONT.
    pub fn resume(&self) -> Result<()> {
        self.signal(Signal::CONT)
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub fn terminate(&mut self, timeout: Duration) -> Result<ExitStatus> {
        self.signal(Signal::TERM)?;
        self.wait_for_exit(timeout)
    }

    /// Waits for the process to exit on its own.
    pub fn wait_for_exit(&mut self, timeout: Duration) -> Result<ExitStatus> {
        let child = self.child.as_mut().context("the node is not running")?;
        let description = format!("the end of node {}", self.index);
        let status =
            until(&description, timeout, || child.try_wait()?.context("the process is still running"))?;
        self.child = None;
        Ok(status)
    }

    /// Fails with [`FatalError`] if the process has exited on its own.
    pub fn check_alive(&mut self) -> Result<()> {
        if let Some(child) = &mut self.child
            && let Some(status) = child.try_wait()?
        {
            return Err(FatalError(format!("node {} ended by itself: {status}", self.index)).into());
        }
        Ok(())
    }

    /// Returns the end of the node's log.
    pub fn log_tail(&self) -> String {
        let text = std::fs::read(self.log_path()).unwrap_or_default();
        let start = text.len().saturating_sub(LOG_TAIL_BYTES);
        String::from_utf8_lossy(&text[start..]).into_owned()
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        let child = self.child.as_ref().context("the node is not running")?;
        let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw).context("invalid process ID")?;
        match Simulation::current() {
            Some(simulation) => (simulation.send_signal)(pid.as_raw_pid(), signal.as_raw()),
            None => kill_process(pid, signal)?,
        }
        Ok(())
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            // Nothing can be done about a process that cannot be killed.
            let _ = child.kill();
            let _ = child.wait();
        }
        if Simulation::current().is_none() {
            compile_cache::store(&self.data_directory());
        }
    }
}

/// Returns the state of a process or thread, given its directory in `/proc`.
fn task_state(directory: &Path) -> Result<char> {
    let stat = fs::read_to_string(directory.join("stat"))?;
    // The state follows the name, which is in parentheses and may contain any character.
    stat.rsplit_once(") ").and_then(|(_, rest)| rest.chars().next()).context("the task has no state")
}

/// Isolates a command from the user's settings and credentials, in both directions.
pub fn clean_environment(command: &mut Command, directory: &Path) {
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("SHARDLOOM_") && text != "SHARDLOOM_LOG" && text != "SHARDLOOM_BREAK" {
            command.env_remove(&name);
        }
    }
    command.env("XDG_CONFIG_HOME", directory.join("config"));
}
