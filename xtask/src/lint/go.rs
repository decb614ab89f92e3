//! gofmt and `go vet`, which also checks types.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use super::{diagnostics, enclosing};
use crate::go_guest::with_go;
use crate::wasm_target::repository;

/// Handlers are built for WebAssembly and tested natively, with different files for each.
const PLATFORMS: [&[(&str, &str)]; 2] = [&[], &[("GOOS", "wasip1"), ("GOARCH", "wasm")]];

pub(super) fn check(root: &Path, files: &[&str]) -> Result<Vec<String>> {
    let gofmt_output = with_go(Command::new("gofmt").arg("-l").args(files).current_dir(root))?.output()?;
    let mut findings: BTreeSet<String> = String::from_utf8_lossy(&gofmt_output.stdout)
        .lines()
        .map(|file| format!("{file}: not formatted; run gofmt -w"))
        .collect();

    let packages: BTreeSet<&Path> = files.iter().filter_map(|file| Path::new(file).parent()).collect();
    for package in packages {
        let staging_directory = tempfile::tempdir()?;
        let mut directory = root.join(package);
        if enclosing(root, &package.join("go.mod").to_string_lossy(), "go.mod").is_none() {
            stage_template(&directory, staging_directory.path())?;
            directory = staging_directory.path().to_owned();
        }
        for platform in PLATFORMS {
            let mut vet = Command::new("go");
            vet.args(["vet", "."]).envs(platform.iter().copied()).current_dir(&directory);
            let lines = diagnostics(with_go(&mut vet)?)?;
            findings.extend(lines.iter().filter_map(|line| finding(line, package, files)));
        }
    }
    Ok(findings.into_iter().collect())
}

/// Gives a line of `go vet` its full path. Drops headings and lines about exempt files.
fn finding(line: &str, package: &Path, files: &[&str]) -> Option<String> {
    // The second kind of heading precedes an error in a test's imports, which has its own line.
    let is_heading = line.starts_with('#') || (line.starts_with("package ") && line.ends_with(" (test)"));
    if is_heading || line.contains("build constraints exclude all Go files") {
        return None;
    }
    let line = line.trim_start_matches("vet: ").trim_start_matches("./");
    let Some((name, message)) = line.split_once(".go:") else {
        return Some(format!("{}: {line}", package.display()));
    };
    let file = format!("{}.go", package.join(name).display());
    // A path with a slash is in another package, which failed to compile.
    (files.contains(&file.as_str()) || name.contains('/')).then(|| format!("{file}:{message}"))
}

/// A template has no module until `shardloom new` writes one. Copies it into one that uses the SDK.
fn stage_template(template: &Path, destination: &Path) -> Result<()> {
    for entry in fs::read_dir(template).with_context(|| template.display().to_string())? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            fs::copy(entry.path(), destination.join(entry.file_name()))?;
        }
    }
    let sdk = repository().join("sdk/go");
    let module =
        format!("module template\ngo 1.24\nrequire shardloom v0.0.0\nreplace shardloom => {sdk:?}\n");
    Ok(fs::write(destination.join("go.mod"), module)?)
}
