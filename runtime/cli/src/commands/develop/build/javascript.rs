//! Builds TypeScript and JavaScript projects: the SDK's script bundles the source and embeds it in QuickJS.

use std::path::Path;

use anyhow::bail;

use super::WIT;
use super::tool::{run, succeeds, tool};
use crate::project::ProjectKind;

/// The directory of the SDK's build scripts.
const SCRIPTS: &str = "node_modules/@shardloom/guest/bin";

pub(super) fn build(directory: &Path, out: &Path, kind: ProjectKind) -> anyhow::Result<()> {
    if !succeeds(tool("npm", directory).arg("--version")) {
        bail!(
            "npm not found; install Node.js 20.10 or later, with npm (on Debian or Ubuntu, run `apt-get \
             install nodejs npm`; otherwise see https://nodejs.org/en/download)"
        );
    }
    let (stem, script) = match kind {
        ProjectKind::Workload => ("handler", "componentize.js"),
        ProjectKind::ShardFunction => ("shard-function", "componentize-placement.js"),
        ProjectKind::Weigher => ("weigher", "componentize-placement.js"),
    };
    let sources = [format!("{stem}.ts"), format!("{stem}.js")];
    let Some(source) = sources.iter().find(|source| directory.join(source).exists()) else {
        bail!("no {stem} found; expected {} or {}", sources[0], sources[1]);
    };
    let isolated_command = |program| {
        let mut command = tool(program, directory);
        // It would add system directories to the package search path.
        command.env_remove("NODE_PATH");
        command
    };
    let script = format!("{SCRIPTS}/{script}");
    if !directory.join(&script).exists() || lacks_sdk_packages(directory) {
        run(isolated_command("npm").args(["install", "--no-audit", "--no-fund", "--loglevel=error"]))?;
    }
    let out = std::path::absolute(out)?;
    if !directory.join(&script).exists() {
        bail!("{script} not found; package.json must depend on @shardloom/guest");
    }
    // The script rejects packages from outside this directory.
    let project = std::path::absolute(directory)?;
    let mut node = isolated_command("node");
    node.env("SHARDLOOM_PROJECT", project);
    node.arg(script).arg(source).arg("--out").arg(out).args(["--wit", WIT]);
    if let Some(world) = kind.placement_world() {
        node.args(["--world", world]);
    }
    run(&mut node)
}

/// Returns whether a dependency of the SDK is not installed, as after `shardloom sdk update`.
fn lacks_sdk_packages(directory: &Path) -> bool {
    let Ok(sdk) = directory.join(SCRIPTS).join("..").canonicalize() else { return true };
    let manifest = std::fs::read(sdk.join("package.json")).unwrap_or_default();
    let manifest: serde_json::Value = serde_json::from_slice(&manifest).unwrap_or_default();
    let is_installed = |name| sdk.ancestors().any(|parent| parent.join("node_modules").join(name).exists());
    manifest["dependencies"].as_object().is_some_and(|packages| !packages.keys().all(is_installed))
}
