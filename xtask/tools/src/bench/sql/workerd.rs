//! workerd with one Durable Object class, whose SQLite databases are on the local disk.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;

use anyhow::Result;
use tempfile::TempDir;
use xtask::wasm_target::{output, run, tools};

use crate::bench::state::server::{ServerProcess, free_address, is_installed, wait_for};

const PACKAGE: &str = "workerd@1.20261211.1";

const CONFIG: &str = r#"
using Workerd = import "/workerd/workerd.capnp";

const config :Workerd.Config = (
  services = [
    (name = "main", worker = (
      compatibilityDate = "2025-01-01",
      modules = [(name = "main", esModule = embed "workerd.mjs")],
      durableObjectNamespaces = [(className = "Database", uniqueKey = "bench", enableSql = true)],
      durableObjectStorage = (localDisk = "disk"),
      bindings = [(name = "databases", durableObjectNamespace = "Database")],
    )),
    (name = "disk", disk = (path = "data", writable = true)),
  ],
  sockets = [(name = "http", http = (), service = "main")],
);
"#;

/// A running workerd process.
pub(super) struct Workerd {
    pub(super) address: SocketAddr,
    _process: ServerProcess,
    _directory: TempDir,
}

impl Workerd {
    /// Installs workerd in `target/tools` and starts it. Returns `None` if npm is not installed.
    pub(super) fn start() -> Result<Option<Workerd>> {
        if !is_installed("npm", "apt-get install npm") {
            return Ok(None);
        }
        let installation = tools()?.join(PACKAGE);
        if !installation.join("node_modules/.package-lock.json").exists() {
            let mut npm = Command::new("npm");
            npm.args(["install", "--no-audit", "--no-fund", "--silent", PACKAGE, "--prefix"]);
            run(npm.arg(&installation))?;
        }
        // The package's own command may be a wrapper, whose child process would outlive it.
        let program = output(
            Command::new("node").args(["-p", "require('workerd').default"]).current_dir(installation),
        )?;
        eprintln!("{PACKAGE}");

        let (directory, address) = (TempDir::new()?, free_address()?);
        fs::create_dir(directory.path().join("data"))?;
        fs::write(directory.path().join("config.capnp"), CONFIG)?;
        fs::write(directory.path().join("workerd.mjs"), include_str!("workerd.mjs"))?;
        let mut command = Command::new(program);
        command.args(["serve", "config.capnp", &format!("--socket-addr=http={address}")]);
        let process = ServerProcess::start(command.current_dir(directory.path()), directory.path())?;
        wait_for(address)?;
        Ok(Some(Workerd { address, _process: process, _directory: directory }))
    }
}
