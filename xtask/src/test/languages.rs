//! The suites that run under `cargo test`, `npm test` or `unittest`.

use std::path::Path;
use std::process::Command;
use std::thread;

use anyhow::Result;

use super::client_packages;
use crate::suite::{Skips, Tier};
use crate::wasm_target::{repository, succeeds};
use crate::{javascript_guest, parallel, runner, sdk_files};

/// The guest SDK and the guests that are tested with it. They are outside the workspace, because guest
/// authors copy them.
pub(crate) const SDK_MANIFESTS: [&str; 4] = [
    "sdk/rust/Cargo.toml",
    "sdk/rust/macros/Cargo.toml",
    "sdk/rust/conformance/Cargo.toml",
    "examples/inventory/Cargo.toml",
];

/// Their target directory. It is inside `target`, so that their dependencies are cached with everything else.
pub(crate) const SDK_TARGET: &str = "target/sdk";

/// The examples that have their own npm packages.
const NPM_EXAMPLES: [&str; 3] = ["examples/agent", "examples/editor", "examples/tracker"];

pub(super) fn rust_docs() -> Result<Skips> {
    cargo_test(&["--workspace", "--doc"])
}

pub(super) fn rust_sdk() -> Result<Skips> {
    let mut skips = Skips::new();
    for manifest in SDK_MANIFESTS {
        skips.extend(cargo_test(&["--manifest-path", manifest, "--target-dir", SDK_TARGET])?);
    }
    Ok(skips)
}

pub(super) fn javascript_sdk(tier: Tier) -> Result<Skips> {
    if tier == Tier::All {
        return npm_run("sdk/javascript", "test", &[]);
    }
    let mut node = runner::command("node", "sdk/javascript")?;
    node.args(["--import", "./testing/register.js", "--test"]);
    // By default, Node.js leaves a core unused, and so runs the files in series on two cores.
    node.arg(format!("--test-concurrency={}", thread::available_parallelism()?));
    node.args(sdk_files::JAVASCRIPT.select(tier)?.iter().map(|name| format!("test/{name}")));
    runner::run(node)
}

pub(super) fn clients() -> Result<Skips> {
    // Both mostly wait for timeouts and leases.
    let (javascript, python) = parallel::join(
        || npm_run("sdk/client-javascript", "test", &[]),
        || unittest("sdk/client-python", "tests", &client_packages::python_directory()?),
    )?;
    Ok([javascript, python].concat())
}

pub(super) fn examples() -> Result<Skips> {
    let mut skips = unittest("examples/leaderboard", ".", &repository().join("sdk/python"))?;
    for example in ["examples/booking", "examples/session-store"].into_iter().chain(NPM_EXAMPLES) {
        skips.extend(npm_run(example, "test", &[])?);
    }
    Ok(skips)
}

/// Checks the dashboard's types against a node's API description.
pub(super) fn dashboard_types() -> Result<Skips> {
    npm_run("tests/page", "types", &[])
}

pub(super) fn dashboard() -> Result<Skips> {
    npm_run("tests/page", "test", &[])
}

/// Runs npm packages in handlers on a node.
pub(super) fn npm_packages() -> Result<Skips> {
    npm_run("tests/packages", "test", &[&NPM_EXAMPLES[..], &["tests/page"]].concat())
}

/// Compares Durable Objects programs on a cluster and on workerd.
pub(super) fn durable_objects() -> Result<Skips> {
    npm_run("tests/durable-objects", "test", &["tests/page"])
}

fn cargo_test(arguments: &[&str]) -> Result<Skips> {
    let mut cargo = runner::command("cargo", "")?;
    cargo.args(["test", "--locked"]).args(arguments);
    runner::run(cargo)
}

fn unittest(directory: &str, tests: &str, modules: &Path) -> Result<Skips> {
    let mut python = runner::command("python3", directory)?;
    python.args(["-m", "unittest", "discover", "--quiet", tests]).env("PYTHONPATH", modules);
    runner::run(python)
}

/// Runs a package's script. `imports` lists the other packages of this repository that the script uses.
fn npm_run(package: &str, script: &str, imports: &[&str]) -> Result<Skips> {
    if !succeeds(Command::new("npm").arg("--version")) {
        return Ok(vec![format!("`npm run {script}` in {package}: npm is not installed")]);
    }
    // Most packages use the SDK's TypeScript compiler and bundler.
    for directory in ["sdk/javascript", package].iter().chain(imports).map(|path| repository().join(path)) {
        if directory.join("package-lock.json").exists() {
            javascript_guest::install_packages(&directory)?;
        }
    }
    let mut npm = runner::command("npm", package)?;
    npm.args(["run", script, "--silent"]);
    runner::run(npm)
}
