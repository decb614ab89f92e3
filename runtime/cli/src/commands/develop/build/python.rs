//! Builds Python projects: the SDK's script runs componentize-py to embed the source in CPython.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};

use super::tool::{PYTHON_INSTALL_HINT, pip_install, run, succeeds, tool};
use super::{WIT, venv};
use crate::project::ProjectKind;

/// The compiler that the SDK is tested with.
const COMPILER: &str = "componentize-py==0.26.0";

pub(super) fn build(directory: &Path, out: &Path, kind: ProjectKind) -> anyhow::Result<()> {
    let (build_script, source) = match kind {
        ProjectKind::Workload => ("shardloom_componentize.py", "handler.py"),
        ProjectKind::ShardFunction => ("shardloom_placement_build.py", "shard_function.py"),
        ProjectKind::PoolFunction => ("shardloom_placement_build.py", "pool_function.py"),
        ProjectKind::Weigher => ("shardloom_placement_build.py", "weigher.py"),
    };
    if !directory.join(source).exists() {
        bail!("{source} not found; a Python {kind} must be defined in this file");
    }
    let has_compiler =
        |python: &PathBuf| succeeds(tool(python, directory).args(["-c", "import componentize_py"]));
    let venvs: Vec<PathBuf> = venv::find(directory).map(std::path::absolute).collect::<Result<_, _>>()?;
    // The compiler may be installed system-wide.
    let pythons = venvs.iter().map(|venv| venv::python(venv)).chain([PathBuf::from("python3")]);
    let Some(python) = pythons.into_iter().find(has_compiler) else {
        if !succeeds(tool("python3", directory).arg("--version")) {
            bail!("python3 not found; install {PYTHON_INSTALL_HINT}");
        }
        bail!("componentize-py not found; install it with `{}`", pip_install(directory, COMPILER));
    };
    let out = std::path::absolute(out)?;
    let empty_venv = tempfile::tempdir().context("cannot create a temporary build directory")?;
    fs::create_dir_all(empty_venv.path().join("lib/site-packages"))
        .context("cannot create an empty site-packages directory")?;
    let mut script = tool(python, directory);
    script.args([build_script, source, "--wit", WIT, "--out"]).arg(out);
    if let Some(world) = kind.placement_world() {
        script.args(["--world", world]);
    }
    // componentize-py loads packages from `VIRTUAL_ENV`, or from the system if it is unset.
    script.env("VIRTUAL_ENV", venvs.first().map_or(empty_venv.path(), PathBuf::as_path));
    run(script.env("SHARDLOOM_PIP_INSTALL", pip_install(directory, "PACKAGE")))
}
