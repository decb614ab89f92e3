//! The release builds that the check runs. Each is built only if it is missing.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result, ensure};
use xtask::step;
use xtask::suite::passed::{PassedSuites, cache_directory};
use xtask::wasm_target::{output, repository};

use crate::package::BinaryBuilder;

const PREVIOUS_VERSION: &str = "0.2.0";
const PREVIOUS_COMMIT: &str = "830da952";

/// No input rule has this name, so the build depends on every file that has no rule.
const BUILD_NAME: &str = "release-build";

pub(super) struct Binaries<'a> {
    pub(super) passed: &'a PassedSuites,
    /// The binary of the previous release, if the user has one.
    pub(super) previous: Option<&'a Path>,
}

impl Binaries<'_> {
    /// Returns the static binary of the packages, without profile training. It ignores preloaded libraries.
    pub(super) fn current(&self) -> Result<PathBuf> {
        build_once(super::work_directory().join(self.passed.key(BUILD_NAME)).join("shardloom"), || {
            let file = BinaryBuilder::native()?.build_plain()?;
            self.passed.ensure_unchanged(&[BUILD_NAME])?;
            Ok(file)
        })
    }

    /// Returns a binary of the previous release.
    pub(super) fn previous(&self) -> Result<PathBuf> {
        if let Some(path) = self.previous {
            return Ok(fs::canonicalize(path)?);
        }
        let path = cache_directory()?.join("releases").join(PREVIOUS_COMMIT).join("shardloom");
        let binary = build_once(path, build_previous)?;
        check_previous(&binary)?;
        Ok(binary)
    }
}

fn build_previous() -> Result<PathBuf> {
    let directory = repository().join("target/releases").join(PREVIOUS_COMMIT);
    let source = directory.join("source");
    fs::create_dir_all(&source)?;
    let archive = format!("--output={}", directory.join("source.tar").display());
    step::program("git", ["archive", &archive, PREVIOUS_COMMIT])
        .run()
        .context("this clone lacks the previous release: fetch it, or pass --previous-binary")?;
    step::program("tar", ["-xf", "../source.tar"]).directory(&source).run()?;
    let build = ["build", "--release", "--locked", "--bin", "shardloom", "--target-dir", "target"];
    step::cargo(build).directory(&source).run()?;
    Ok(source.join("target/release/shardloom"))
}

/// Fails unless `binary` has the previous version. An upgrade from the current one would prove nothing.
pub(super) fn check_previous(binary: &Path) -> Result<()> {
    let path = fs::canonicalize(binary).with_context(|| format!("cannot find {}", binary.display()))?;
    let version = output(Command::new(path).arg("--version"))?;
    ensure!(
        version.split_whitespace().take(2).eq(["shardloom", PREVIOUS_VERSION]),
        "the previous release is shardloom {PREVIOUS_VERSION}, but {} is {}",
        binary.display(),
        version.lines().next().unwrap_or("another program"),
    );
    Ok(())
}

/// Returns `path`. If that file does not exist, copies it there atomically from a build.
fn build_once(path: PathBuf, build: impl FnOnce() -> Result<PathBuf>) -> Result<PathBuf> {
    // Concurrent suites need the same build.
    static BUILD: Mutex<()> = Mutex::new(());
    let _guard = BUILD.lock().unwrap_or_else(PoisonError::into_inner);
    if !path.exists() {
        fs::create_dir_all(path.parent().context("the path has no directory")?)?;
        let part = path.with_extension("part");
        fs::copy(build()?, &part)?;
        fs::rename(part, &path)?;
    }
    Ok(path)
}
