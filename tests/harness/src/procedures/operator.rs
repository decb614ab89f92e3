//! An operator who interrupts and repeats each step, and the client that writes meanwhile.

use std::process::{Output, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use parking_lot::Mutex;

use crate::ClusterOptions;
use crate::clients::wait_for_more_calls;
use crate::cluster::{Cluster, READY_TIMEOUT};
use crate::http::{HttpClient, call_path};
use crate::random::Random;

/// The longest time for which a step runs before it is killed.
const INTERRUPT_MS_MAX: usize = 200;

/// Writes each key once, so that a write with an unknown outcome cannot hide a lost one.
#[derive(Default)]
pub(super) struct Writer {
    pub(super) urls: Mutex<Vec<String>>,
    pub(super) calls: AtomicU64,
    pub(super) acknowledged: Mutex<Vec<String>>,
}

impl Writer {
    pub(super) fn run(&self, stop: &AtomicBool) -> Result<()> {
        let http = HttpClient::new();
        for number in (0..).take_while(|_| !stop.load(Ordering::Relaxed)) {
            let urls = self.urls.lock().clone();
            let key = format!("tenant-{}:{number}", number % 7);
            let url = urls[number % urls.len()].clone() + &call_path("w", &key, "add");
            let reply = http.request("POST", url).body("1").timeout(Duration::from_millis(500)).send();
            if reply.is_ok_and(|reply| reply.status == 200) {
                self.acknowledged.lock().push(key);
            }
            self.calls.fetch_add(1, Ordering::Relaxed);
            thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }
}

pub(super) struct Operator<'a> {
    pub(super) cluster: &'a mut Cluster,
    pub(super) writer: &'a Writer,
    pub(super) random: Random,
}

pub(super) fn options(nodes: usize) -> Result<ClusterOptions> {
    Ok(ClusterOptions { shards: 4, ..ClusterOptions::new(nodes)? })
}

impl Operator<'_> {
    pub(super) fn path(&self, name: &str) -> String {
        self.cluster.directory().join(name).display().to_string()
    }

    /// Points the client at the cluster's current addresses, and waits until it has written there.
    pub(super) fn wait_for_writes(&self) -> Result<()> {
        *self.writer.urls.lock() = self.cluster.urls();
        let count = || self.writer.acknowledged.lock().len();
        let target = count() + 10;
        self.cluster.wait("acknowledged writes", READY_TIMEOUT, |_| {
            ensure!(count() >= target);
            Ok(())
        })
    }

    pub(super) fn wait_for_calls(&self) -> Result<()> {
        wait_for_more_calls(&self.writer.calls, self.cluster.size() as u64 + 1, READY_TIMEOUT)
    }

    pub(super) fn wait_a_random_time(&mut self) {
        thread::sleep(Duration::from_millis(self.random.below(INTERRUPT_MS_MAX) as u64));
    }

    pub(super) fn interrupt(&mut self, command: &[&str]) -> Result<()> {
        let mut child = self.cluster.cli_command(command)?.stdout(Stdio::null()).spawn()?;
        self.wait_a_random_time();
        child.kill()?;
        child.wait()?;
        self.wait_for_calls()
    }

    /// Runs a command three times: killed at a random moment, to its end, and again.
    pub(super) fn repeat(&mut self, command: &[&str]) -> Result<Output> {
        self.interrupt(command)?;
        // This run may lose a race against the last request of the killed one.
        self.cluster.cli_output(command)?;
        self.wait_for_calls()?;
        let output = self.cluster.cli_output(command)?;
        self.wait_for_calls()?;
        Ok(output)
    }

    /// Repeats a command that is idempotent, and returns its warnings.
    pub(super) fn step(&mut self, command: &[&str]) -> Result<String> {
        let output = self.repeat(command)?;
        let warnings = String::from_utf8(output.stderr)?;
        ensure!(output.status.success(), "{command:?}: {warnings}");
        Ok(warnings)
    }

    /// Repeats a command that fails with `reason` once it has had its effect.
    pub(super) fn step_once(&mut self, command: &[&str], reason: &str) -> Result<()> {
        let error = String::from_utf8(self.repeat(command)?.stderr)?;
        ensure!(error.contains(reason), "{command:?}: {error}");
        Ok(())
    }

    /// Repeats a command whose last argument is a new directory, and returns that of the last run.
    pub(super) fn step_into_directory(&mut self, command: &[&str]) -> Result<String> {
        let directory = self.path(command[0]);
        self.repeat(&[command, &[&format!("{directory}-earlier")]].concat())?;
        self.cluster.cli(&[command, &[&directory]].concat())?;
        self.wait_for_calls()?;
        Ok(directory)
    }

    /// Starts a node, kills it during its startup, and starts it again.
    pub(super) fn start(&mut self, node: usize, flags: &[String]) -> Result<()> {
        if node == self.cluster.size() {
            self.cluster.add(flags)?;
        } else {
            self.cluster.restart_with(node, flags)?;
        }
        self.wait_a_random_time();
        self.cluster.kill(node)?;
        self.cluster.restart_with(node, flags)?;
        self.wait_for_calls()
    }
}
