//! A load generator in a child process.

use std::process::{Child, Command, Stdio};

use anyhow::Result;

/// A load generator that runs until it is dropped.
pub(super) struct LoadProcess(Child);

impl LoadProcess {
    pub(super) fn start(mut command: Command) -> Result<LoadProcess> {
        Ok(LoadProcess(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?))
    }
}

impl Drop for LoadProcess {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
