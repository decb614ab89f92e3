//! Builds packages of the binary under test, and locates the tools that validate them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use shardloom_harness::artefacts;

/// The timestamp of all packaged files. Any constant value works.
const TIME: &str = "1700000000";

/// Builds a package of this kind in its own directory, and returns its path.
pub(crate) fn package(kind: &str, directory: &str) -> Result<PathBuf> {
    let out = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(directory);
    let mut package = Command::new(env!("CARGO_BIN_EXE_xtask-tools"));
    package.args(["package", kind, "--binary"]).arg(artefacts::binary()?).arg("--out").arg(&out);
    package.env("SOURCE_DATE_EPOCH", TIME).stdin(Stdio::null()).stderr(Stdio::inherit());
    let output = package.output()?;
    ensure!(output.status.success(), "no {kind} was built");
    let stdout = String::from_utf8(output.stdout)?;
    let (path, _) =
        stdout.lines().last().and_then(|line| line.rsplit_once(" (")).context("the output names no file")?;
    Ok(path.into())
}

/// Returns the directory of a tool that `cargo xtask test` has fetched. If it is missing, prints a notice and
/// returns `None`.
pub(crate) fn tool(name: &str) -> Option<PathBuf> {
    let directory = artefacts::workspace().join("target/tools").join(name);
    if !directory.exists() {
        shardloom_harness::capability::skip(format!(
            "this machine has no target/tools/{name}: `cargo xtask test --all` fetches it"
        ));
        return None;
    }
    Some(directory)
}

/// Checks the licence notices of a package that is unpacked at `prefix`, the equivalent of `/usr`.
pub(crate) fn check_notices(prefix: &Path) -> Result<()> {
    let directory = prefix.join("share/doc/shardloom");
    let read = |name: &'static str| fs::read_to_string(directory.join(name)).context(name);
    let notices = read("THIRD-PARTY-NOTICES")?;
    for text in ["\nwasmtime ", "zstd/LICENSE", "SQLite", "musl", "GNU LESSER GENERAL PUBLIC LICENSE"] {
        ensure!(notices.contains(text), "the notices lack {text:?}");
    }
    ensure!(read("RUST-COPYRIGHT.html")?.contains("Rust Standard Library"), "Rust's notices are missing");
    Ok(())
}

/// Runs a command that must succeed, and returns its standard output.
pub(crate) fn stdout_of(command: &mut Command) -> Result<String> {
    let output = command.stdin(Stdio::null()).output().with_context(|| format!("{command:?}"))?;
    let (out, error) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.success(), "{command:?}: {}\n{out}{error}", output.status);
    Ok(out.into_owned())
}
