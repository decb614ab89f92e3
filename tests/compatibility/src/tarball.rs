//! Directories as compressed archives.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// Archives `parts` of a directory. Compiled code is left out, because each build compiles its own.
pub(crate) fn pack(directory: &Path, parts: &[String], destination: &Path) -> Result<()> {
    let mut tar = Command::new("tar");
    tar.args(["--create", "--gzip", "--sparse", "--sort=name", "--exclude=*.native", "--exclude=lock"]);
    tar.arg("--directory").arg(directory).arg("--file").arg(destination).args(parts);
    run(tar)
}

/// Extracts an archive into a directory.
pub fn unpack(archive: &Path, destination: &Path) -> Result<()> {
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--gzip", "--directory"]).arg(destination).arg("--file").arg(archive);
    run(tar)
}

fn run(mut tar: Command) -> Result<()> {
    let output = tar.output().context("tar")?;
    ensure!(output.status.success(), "tar: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
