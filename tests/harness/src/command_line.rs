//! Runs the CLI as a user would, in an isolated environment.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, ensure};

use crate::artefacts;
use crate::process::clean_environment;

/// A CLI user's servers, admin token and configuration directory.
#[derive(Clone, Debug)]
pub struct CommandLine {
    /// The nodes' URLs.
    pub servers: Vec<String>,
    pub token: String,
    /// The directory for the user's own files.
    pub directory: PathBuf,
}

impl CommandLine {
    /// Builds a CLI command without running it.
    pub fn command(&self, args: &[&str]) -> Result<Command> {
        let mut command = Command::new(artefacts::binary()?);
        clean_environment(&mut command, &self.directory);
        command.env("SHARDLOOM_SERVER", self.servers.join(",")).env("SHARDLOOM_ADMIN_TOKEN", &self.token);
        // Nodes in network namespaces and in the simulator have addresses other than loopback.
        command.env("SHARDLOOM_PLAIN_HTTP", "1").args(args);
        Ok(command)
    }

    /// Runs a command and returns its stdout. On a non-zero exit code, the error includes its stderr.
    pub fn run(&self, args: &[&str]) -> Result<String> {
        let output = self.command(args)?.output()?;
        ensure!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr).trim());
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}
