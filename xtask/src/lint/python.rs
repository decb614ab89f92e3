//! Ruff and mypy.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use anyhow::Result;

use super::{config, diagnostics, is_test};
use crate::python_guest;
use crate::wasm_target::{repository, tools};

/// The tools, and the packages whose types mypy needs.
const PACKAGES: [&str; 3] = ["ruff==0.17.8", python_guest::MYPY, python_guest::WEBSOCKETS];

pub(super) fn check(root: &Path, files: &[&str]) -> Result<Vec<String>> {
    let install_directory = tools()?.join(PACKAGES.join("+"));
    if !install_directory.join("bin/ruff").exists() {
        python_guest::install(&PACKAGES, &install_directory)?;
    }
    let mut ruff = Command::new(install_directory.join("bin/ruff"));
    ruff.args(["check", "--no-cache", "--output-format=concise", "--config"]).arg(config("ruff.toml"));
    let mut findings = diagnostics(ruff.args(files).current_dir(root))?;

    // One run per directory: mypy rejects two modules of the same name, and templates share theirs.
    let mut sources: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for file in files.iter().filter(|file| !is_test(file)) {
        sources.entry(Path::new(file).parent()).or_default().push(file);
    }
    let sdks = std::env::join_paths(["sdk/python", "sdk/client-python"].map(|sdk| repository().join(sdk)))?;
    for files in sources.values() {
        let mut mypy = Command::new("python3");
        mypy.args(["-m", "mypy", "--config-file"]).arg(config("mypy.ini"));
        mypy.arg("--cache-dir").arg(tools()?.join("mypy-cache"));
        mypy.env("PYTHONPATH", &install_directory).env("MYPYPATH", &sdks);
        findings.extend(diagnostics(mypy.args(files).current_dir(root))?);
    }
    Ok(findings)
}
