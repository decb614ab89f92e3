//! The guest compilers that `cargo xtask guests` fetches.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use anyhow::{Context, Result};

use crate::{artefacts, capability};

/// Returns the directory in which `cargo xtask guests` stores a compiler.
fn tool(name: &str) -> PathBuf {
    artefacts::workspace().join("target/tools").join(name)
}

/// Returns whether a compiler is installed. If not, prints that the test is skipped.
pub fn has_tool(name: &str) -> bool {
    let exists = tool(name).exists();
    if !exists {
        capability::skip(format_args!("{name} is missing: `cargo xtask guests` fetches it"));
    }
    exists
}

/// Runs a command with the compilers available, as if they were installed on the machine.
pub fn with_compilers(command: &mut Command, directory: &Path) -> Result<Output> {
    let packages = ["zig", "componentize-py"].map(tool);
    command.env("PYTHONPATH", std::env::join_paths(packages)?);
    let path = std::env::var_os("PATH").unwrap_or_default();
    let programs = ["go/go/bin", "componentize-py/bin"].map(tool);
    command.env("PATH", std::env::join_paths(programs.into_iter().chain(std::env::split_paths(&path)))?);
    command.env("GOCACHE", tool("go-cache")).env("GOTOOLCHAIN", "local");
    for cache in ["ZIG_GLOBAL_CACHE_DIR", "ZIG_LOCAL_CACHE_DIR"] {
        command.env(cache, tool("zig-cache"));
    }
    command.current_dir(directory).output().context("cannot run the CLI")
}
