//! Builds TypeScript and JavaScript projects: the SDK's script bundles the handler and embeds it in QuickJS.

use std::path::Path;

use anyhow::bail;

use super::WIT;
use super::tool::{run, succeeds, tool};

/// The handler file names, in lookup order.
const HANDLERS: [&str; 2] = ["handler.ts", "handler.js"];

pub(super) fn build(directory: &Path, out: &Path) -> anyhow::Result<()> {
    if !succeeds(tool("npm", directory).arg("--version")) {
        bail!(
            "npm not found; install Node.js 20.10 or later, with npm (on Debian or Ubuntu, run `apt-get \
             install nodejs npm`; otherwise see https://nodejs.org/en/download)"
        );
    }
    let Some(handler) = HANDLERS.into_iter().find(|handler| directory.join(handler).exists()) else {
        bail!("no handler found; expected {} or {}", HANDLERS[0], HANDLERS[1]);
    };
    let isolated_command = |program| {
        let mut command = tool(program, directory);
        // It would add system directories to the package search path.
        command.env_remove("NODE_PATH");
        command
    };
    let script = "node_modules/@shardloom/guest/bin/componentize.js";
    if !directory.join(script).exists() {
        run(isolated_command("npm").args(["install", "--no-audit", "--no-fund", "--loglevel=error"]))?;
    }
    let out = std::path::absolute(out)?;
    if !directory.join(script).exists() {
        bail!("{script} not found; package.json must depend on @shardloom/guest");
    }
    // The script rejects packages from outside this directory.
    let project = std::path::absolute(directory)?;
    let mut node = isolated_command("node");
    node.env("SHARDLOOM_PROJECT", project);
    run(node.arg(script).arg(handler).arg("--out").arg(out).args(["--wit", WIT]))
}
