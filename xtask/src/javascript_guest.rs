//! Builds JavaScript and TypeScript guests with the SDK's script, which embeds them in QuickJS.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result};

use crate::guest_build::{self, BuildStatus};
use crate::wasm_target::{repository, run, succeeds};

/// The parts of the SDK that a component depends on.
const SDK: [&str; 5] = ["src", "bin", "engine", "wit", "package-lock.json"];

/// Directories of build outputs and downloads next to a module.
const GENERATED: [&str; 2] = ["target", "node_modules"];

/// Returns the module and everything that it may import from its directory.
fn module_sources(module: &Path) -> Result<Vec<PathBuf>> {
    let directory = module.parent().context("the module is in no directory")?;
    let entries = fs::read_dir(directory)?.collect::<std::io::Result<Vec<_>>>()?;
    let is_source = |entry: &fs::DirEntry| !GENERATED.iter().any(|name| entry.file_name() == *name);
    Ok(entries.iter().filter(|entry| is_source(entry)).map(fs::DirEntry::path).collect())
}

/// Builds a component from a module, unless it is newer than all its sources.
pub fn build(module: &Path, out: &Path) -> Result<BuildStatus> {
    if !succeeds(Command::new("npm").arg("--version")) {
        return Ok(BuildStatus::Missing("npm is not here: install Node.js 26 or later, with npm".into()));
    }
    let sdk = repository().join("sdk/javascript");
    let mut sources = vec![repository().join("wit")];
    sources.extend(module_sources(module)?);
    sources.extend(SDK.map(|part| sdk.join(part)));
    if guest_build::is_newer(out, &sources) {
        return Ok(BuildStatus::Component);
    }
    install_packages(&sdk)?;
    let mut script = Command::new("node");
    script.arg(sdk.join("bin/componentize.js")).arg(module).arg("--out").arg(out);
    run(script.stdin(Stdio::null()).stdout(Stdio::null()))?;
    Ok(BuildStatus::Component)
}

/// Runs `npm ci` in a package, unless its `node_modules` is newer than its lock file.
pub(crate) fn install_packages(package: &Path) -> Result<()> {
    let _guard = crate::parallel::lock_installation();
    // npm writes this file last.
    let lock_file = package.join("node_modules/.package-lock.json");
    if guest_build::is_newer(&lock_file, &[package.join("package-lock.json")]) {
        return Ok(());
    }
    eprintln!("fetching the npm packages of {}", package.display());
    let mut npm = Command::new("npm");
    npm.current_dir(package).args(["ci", "--no-audit", "--no-fund", "--silent"]);
    run(npm.stdin(Stdio::null()).stdout(Stdio::null()))
}
