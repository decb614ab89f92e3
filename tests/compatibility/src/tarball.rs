//! Directories as compressed archives.
//!
//! Every node and backup has a copy of each component, and Python's takes 8 MB compressed. An archive
//! therefore has only an empty `DIGEST.shared` in place of `DIGEST.wasm`. The component itself is stored once
//! for all recordings.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::recordings;

const PLACEHOLDER: &str = "shared";

/// Archives `parts` of a directory. Compiled code is left out, because each build compiles its own.
pub(crate) fn pack(directory: &Path, parts: &[String], destination: &Path) -> Result<()> {
    for part in parts {
        for component in components_in(&directory.join(part))? {
            let shared = shared_path(&component)?;
            if !shared.exists() {
                gzip("--best", &component, &shared)?;
            }
            File::create(component.with_extension(PLACEHOLDER))?;
        }
    }
    let mut tar = Command::new("tar");
    tar.args(["--create", "--gzip", "--sparse", "--sort=name", "--exclude=lock"]);
    tar.args(["--exclude=*.native", "--exclude=*.functions", "--exclude=components/*.wasm"]);
    run(tar.arg("--directory").arg(directory).arg("--file").arg(destination).args(parts))
}

/// Extracts an archive into a directory.
pub fn unpack(archive: &Path, destination: &Path) -> Result<()> {
    let mut tar = Command::new("tar");
    run(tar.args(["--extract", "--gzip", "--directory"]).arg(destination).arg("--file").arg(archive))?;
    for part in fs::read_dir(destination)? {
        for placeholder in component_files(&part?.path(), PLACEHOLDER)? {
            gzip("--decompress", &shared_path(&placeholder)?, &placeholder.with_extension("wasm"))?;
            fs::remove_file(placeholder)?;
        }
    }
    Ok(())
}

/// Returns the components of a data directory or a backup directory.
pub fn components_in(directory: &Path) -> Result<Vec<PathBuf>> {
    component_files(directory, "wasm")
}

fn component_files(directory: &Path, extension: &str) -> Result<Vec<PathBuf>> {
    let components = directory.join("components");
    if !components.is_dir() {
        return Ok(Vec::new());
    }
    let mut files: Vec<PathBuf> =
        fs::read_dir(components)?.map(|entry| Ok(entry?.path())).collect::<Result<_>>()?;
    files.retain(|file| file.extension() == Some(extension.as_ref()));
    Ok(files)
}

fn shared_path(component: &Path) -> Result<PathBuf> {
    let digest = component.file_stem().context("the component has no name")?;
    Ok(recordings().with_file_name("components").join(digest).with_extension("wasm.gz"))
}

fn gzip(mode: &str, source: &Path, destination: &Path) -> Result<()> {
    run(Command::new("gzip")
        .args([mode, "--no-name", "--stdout"])
        .arg(source)
        .stdout(File::create(destination)?))
}

fn run(command: &mut Command) -> Result<()> {
    let output = command.output().with_context(|| format!("cannot start {command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
