//! The command line, as somebody runs it at a terminal of their own.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, ensure};

use crate::artefacts;
use crate::process::clean_environment;

/// Who runs it: which nodes they know, and by what token.
#[derive(Clone, Debug)]
pub struct CommandLine {
    /// The nodes, as URLs.
    pub servers: Vec<String>,
    /// An admin token.
    pub token: String,
    /// Where their own files are.
    pub directory: PathBuf,
}

impl CommandLine {
    /// A command that has not begun.
    ///
    /// # Errors
    /// If the binary cannot be built.
    pub fn command(&self, words: &[&str]) -> Result<Command> {
        let mut command = Command::new(artefacts::binary()?);
        clean_environment(&mut command, &self.directory);
        command.env("SHARDLOOM_SERVER", self.servers.join(",")).env("SHARDLOOM_ADMIN_TOKEN", &self.token);
        command.args(words);
        Ok(command)
    }

    /// Runs a command, and returns what it printed.
    ///
    /// # Errors
    /// If it ends with another code than 0; what it said is in the error.
    pub fn run(&self, words: &[&str]) -> Result<String> {
        let output = self.command(words)?.output()?;
        ensure!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr).trim());
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}
