//! Runs the CLI against a cluster.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use anyhow::{Context, Result, bail};

use crate::cluster::{Cluster, ClusterOptions};
use crate::command_line::CommandLine;
use crate::process::NodeProcess;
use crate::simulation::Simulation;
use crate::{artefacts, compile_cache};

impl Cluster {
    /// Deploys a guest with the CLI, through any node.
    pub fn deploy(&self, guest: &str, name: &str, flags: &[&str]) -> Result<()> {
        let file = artefacts::guest(guest)?;
        self.deploy_file(&file, name, flags).map(drop)
    }

    /// Deploys a file with the CLI, through any node, and returns the command's stdout. A component is open
    /// unless `flags` sets its callers, because many tests call from behind a proxy or another network.
    pub fn deploy_file(&self, file: &Path, name: &str, flags: &[&str]) -> Result<String> {
        let path = file.display().to_string();
        let mut args = vec!["deploy", path.as_str(), "--name", name];
        args.extend(flags);
        if file.is_file() && !flags.iter().any(|flag| flag.starts_with("--callers")) {
            args.push("--callers=open");
        }
        self.cli(&args)
    }

    /// Runs the CLI against the cluster and returns its stdout. On a non-zero exit code, the error includes
    /// its stderr.
    pub fn cli(&self, args: &[&str]) -> Result<String> {
        let output = self.cli_output(args)?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        bail!("{args:?}: {}", String::from_utf8_lossy(&output.stderr).trim())
    }

    /// Runs the CLI against the cluster and returns its output, whatever the exit code.
    pub fn cli_output(&self, args: &[&str]) -> Result<Output> {
        self.cli_command(args)?.output().context("cannot run the CLI")
    }

    /// Builds a CLI command for the cluster, for callers that manage the process themselves.
    pub fn cli_command(&self, args: &[&str]) -> Result<Command> {
        if Simulation::current().is_none() {
            self.supply_compiled_code(args);
        }
        let servers = self.running().map(|node| self.url(node.index, "")).collect();
        CommandLine { servers, ..self.command_line() }.command(args)
    }

    fn supply_compiled_code(&self, args: &[&str]) {
        let nodes: Vec<PathBuf> = self.running().map(NodeProcess::data_directory).collect();
        if let ["sql", ..] = args {
            compile_cache::link_sqlite(&nodes);
        }
        if let ["deploy", component, ..] = args {
            compile_cache::link_cached(component, &nodes, || {
                // If this deploy timed out on a busy machine, every node would repeat the compilation.
                let flags = ["--set=timings.compile_ms=900000", "--set=timings.deploy_confirm_ms=900000"];
                let flags = flags.map(str::to_owned).into();
                let single_node = ClusterOptions::new(1).map(|defaults| ClusterOptions {
                    shards: 1,
                    replicas: 1,
                    flags,
                    ..defaults
                });
                drop(single_node.and_then(Cluster::start_with).map(|single_node| single_node.cli(args)));
            });
        }
    }

    /// Returns a CLI that is configured with all nodes, including stopped ones.
    pub fn command_line(&self) -> CommandLine {
        let servers = self.urls();
        CommandLine { servers, token: self.token().to_owned(), directory: self.directory().to_owned() }
    }
}
