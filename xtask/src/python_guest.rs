//! Builds Python guests with the SDK's script, which uses componentize-py to embed them in CPython.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result};

use crate::guest_build::{self, BuildStatus};
use crate::suite::{Skips, Tier};
use crate::wasm_target::{repository, run, succeeds, tools};
use crate::{runner, sdk_files};

/// The Python client's optional dependency, as in its `pyproject.toml`.
pub(crate) const WEBSOCKETS: &str = "websockets==16.1.1";

/// The PyPI package of the Python component compiler.
const COMPONENTIZE_PY: &str = "componentize-py==0.26.0";

/// The packages that the SDK's tests serve and import.
const PACKAGES: [&str; 3] = ["django==5.2.20", "flask==3.1.3", "tzdata==2025.2"];

/// The type checker, which the linter and the SDK's type test run.
pub(crate) const MYPY: &str = "mypy==2.5.0";

/// Builds a component from a module, unless it is newer than all its sources.
pub(crate) fn build(module: &Path, out: &Path) -> Result<BuildStatus> {
    if !has_pip() {
        return Ok(BuildStatus::Missing("pip is not here: install Python 3.10 or later, with pip".into()));
    }
    let sdk = repository().join("sdk/python");
    let sources = [module.to_owned(), sdk.clone(), repository().join("wit")];
    if guest_build::is_newer(out, &sources) {
        return Ok(BuildStatus::Component);
    }
    let compiler = compiler()?;
    let mut script = Command::new("python3");
    script.arg(sdk.join("shardloom_componentize.py")).arg(module).arg("--out").arg(out);
    script.env("PYTHONPATH", &compiler).env("PATH", path_with(vec![compiler.join("bin")])?);
    script.env("PYTHONDONTWRITEBYTECODE", "1").stdin(Stdio::null()).stdout(Stdio::null());
    run(&mut script)?;
    Ok(BuildStatus::Component)
}

/// Runs the SDK's tests.
pub(crate) fn test(tier: Tier) -> Result<Skips> {
    let compiler = compiler()?;
    let packages = tools()?.join(PACKAGES.join("+"));
    if !packages.join("flask").exists() {
        install(&PACKAGES, &packages)?;
    }
    let test_tools = tools()?.join([MYPY, WEBSOCKETS].join("+"));
    if !test_tools.join("mypy").exists() {
        install(&[MYPY, WEBSOCKETS], &test_tools)?;
    }
    let mut tests = runner::command("python3", "sdk/python")?;
    tests.env("PATH", path_with(vec![compiler.join("bin")])?);
    let modules = repository().join(sdk_files::PYTHON.directory);
    tests.env("PYTHONPATH", std::env::join_paths([modules, compiler, packages, test_tools])?);
    tests.args(["-m", "unittest", "--quiet"]);
    tests.args(sdk_files::PYTHON.select(tier)?.iter().map(|name| name.trim_end_matches(".py")));
    runner::run(tests)
}

fn has_pip() -> bool {
    succeeds(Command::new("python3").args(["-m", "pip", "--version"]))
}

/// Installs the compiler if it is missing, and returns its directory.
fn compiler() -> Result<PathBuf> {
    let _guard = crate::parallel::lock_installation();
    let compiler = tools()?.join("componentize-py");
    if !compiler.join(COMPONENTIZE_PY.replace('-', "_").replace("==", "-") + ".dist-info").exists() {
        // pip does not replace the files of another version.
        std::fs::remove_dir_all(&compiler).ok();
        install(&[COMPONENTIZE_PY], &compiler)?;
    }
    Ok(compiler)
}

/// Installs packages with pip into `directory`.
pub(crate) fn install(packages: &[&str], directory: &Path) -> Result<()> {
    eprintln!("fetching {}", packages.join(" and "));
    let mut pip = Command::new("python3");
    pip.args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check"]);
    pip.args(["--root-user-action=ignore", "--target"]).arg(directory).args(packages);
    run(pip.stdin(Stdio::null()))
}

/// Returns `PATH` with these directories prepended.
fn path_with(directories: Vec<PathBuf>) -> Result<OsString> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let all_directories = directories.into_iter().chain(std::env::split_paths(&path));
    std::env::join_paths(all_directories).context("the search path")
}
