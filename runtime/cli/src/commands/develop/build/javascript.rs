//! Builds TypeScript and JavaScript projects: the SDK's script bundles the source and embeds it in QuickJS.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::bail;
use parking_lot::Mutex;

use super::WIT;
use super::tool::{run, succeeds, tool};
use crate::commands::develop::sdk::SDK;
use crate::project::{PROJECT_FILE, ProjectKind};

/// The directory of the SDK's build scripts.
const SCRIPTS: &str = "node_modules/@shardloom/guest/bin";

/// Returns the files that went into the bundle. The script for the placement worlds reports none.
pub(super) fn build(directory: &Path, out: &Path, kind: ProjectKind) -> anyhow::Result<Vec<PathBuf>> {
    let (stem, script) = match kind {
        ProjectKind::Workload => ("handler", "componentize.js"),
        ProjectKind::ShardFunction => ("shard-function", "componentize-placement.js"),
        ProjectKind::PoolFunction => ("pool-function", "componentize-placement.js"),
        ProjectKind::Weigher => ("weigher", "componentize-placement.js"),
    };
    let sources = [format!("{stem}.ts"), format!("{stem}.js")];
    let Some(source) = sources.iter().find(|source| directory.join(source).exists()) else {
        bail!("no {stem} found; expected {} or {}", sources[0], sources[1]);
    };
    let root = install(directory)?;
    let script = format!("{SCRIPTS}/{script}");
    if !root.join(&script).exists() {
        bail!("{script} not found; package.json must depend on @shardloom/guest");
    }
    let inputs = tempfile::NamedTempFile::new()?;
    let mut node = isolated_tool("node", &root);
    // The script rejects packages from outside this directory.
    node.env("SHARDLOOM_PROJECT", &root).env("SHARDLOOM_INPUTS_FILE", inputs.path());
    node.arg(script).arg(directory.canonicalize()?.strip_prefix(&root)?.join(source));
    node.arg("--out").arg(std::path::absolute(out)?);
    if root.join(WIT).exists() {
        node.args(["--wit", WIT]);
    }
    if let Some(world) = kind.placement_world() {
        node.args(["--world", world]);
    }
    run(&mut node)?;
    let mut inputs: Vec<PathBuf> = serde_json::from_slice(&std::fs::read(inputs)?).unwrap_or_default();
    inputs.push(root.join("package-lock.json"));
    Ok(inputs)
}

/// Returns whether a source file can affect a build that does not report it as an input. The path is relative
/// to the project.
pub(super) fn configures_build(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "json")
        || path.starts_with(WIT)
        || path.starts_with(SDK)
}

/// Installs the project's packages if they are missing, and returns the directory that holds them. A project
/// without a `package.json` uses the packages of the project around it.
pub(super) fn install(directory: &Path) -> anyhow::Result<PathBuf> {
    /// Projects that are built at the same time may share their packages.
    static INSTALLING: Mutex<()> = Mutex::new(());
    let directory = directory.canonicalize()?;
    let package = directory.ancestors().find(|parent| parent.join("package.json").exists());
    let root = package.filter(|root| root.join(PROJECT_FILE).exists()).unwrap_or(&directory);
    let _installing = INSTALLING.lock();
    if lacks_sdk_packages(root) {
        if !succeeds(tool("npm", root).arg("--version")) {
            bail!("npm not found; install Node.js 26 or later, with npm (https://nodejs.org/en/download)");
        }
        run(isolated_tool("npm", root).args(["install", "--no-audit", "--no-fund", "--loglevel=error"]))?;
    }
    Ok(root.to_owned())
}

/// Returns the command for one of the SDK's scripts, in a project that has its own `package.json`.
pub(super) fn script(directory: &Path, name: &str) -> anyhow::Result<Command> {
    let mut node = isolated_tool("node", &install(directory)?);
    node.arg(format!("{SCRIPTS}/{name}"));
    Ok(node)
}

fn isolated_tool(program: &str, directory: &Path) -> Command {
    let mut command = tool(program, directory);
    // It would add system directories to the package search path.
    command.env_remove("NODE_PATH");
    command
}

/// Returns whether a dependency of the SDK is not installed, as after `shardloom sdk update`.
fn lacks_sdk_packages(directory: &Path) -> bool {
    let Ok(sdk) = directory.join(SCRIPTS).join("..").canonicalize() else { return true };
    let manifest = std::fs::read(sdk.join("package.json")).unwrap_or_default();
    let manifest: serde_json::Value = serde_json::from_slice(&manifest).unwrap_or_default();
    let is_installed = |name| sdk.ancestors().any(|parent| parent.join("node_modules").join(name).exists());
    manifest["dependencies"].as_object().is_some_and(|packages| !packages.keys().all(is_installed))
}
