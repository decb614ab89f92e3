//! Downloads crates whose C sources are compiled to WebAssembly. They are not dependencies of the workspace.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

/// Makes cargo download a crate, and returns its directory.
pub(crate) fn download(name: &str, version: &str) -> Result<PathBuf> {
    let work = tempfile::tempdir().context("cannot create a temporary directory")?;
    let manifest = format!(
        "[workspace]\n[package]\nname = \"source\"\nedition = \"2024\"\n[lib]\npath = \"lib.rs\"\n\
         [dependencies]\n{name} = {{ version = \"={version}\", default-features = false }}\n"
    );
    fs::write(work.path().join("Cargo.toml"), manifest)?;
    let output =
        Command::new("cargo").current_dir(&work).args(["metadata", "--format-version=1"]).output()?;
    ensure!(output.status.success(), "cargo metadata failed: {}", String::from_utf8_lossy(&output.stderr));
    let metadata: Value = serde_json::from_slice(&output.stdout)?;
    let package =
        metadata["packages"].as_array().into_iter().flatten().find(|package| package["name"] == name);
    let directory = package.and_then(|package| Path::new(package["manifest_path"].as_str()?).parent());
    Ok(directory.with_context(|| format!("cargo did not download {name}"))?.to_owned())
}
