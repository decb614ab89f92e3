//! The release builds that the check runs. Each is built on first use.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use xtask::step;
use xtask::suite::Skips;
use xtask::wasm_target::{output, repository};

use super::progress::Progress;
use crate::package::BinaryBuilder;

const PREVIOUS_VERSION: &str = "0.1.0";
const PREVIOUS_COMMIT: &str = "af3b6356";

pub(super) struct Binaries<'a> {
    pub(super) progress: &'a Progress,
    /// The binary of the previous release, if the user has one.
    pub(super) previous: Option<&'a Path>,
}

impl Binaries<'_> {
    /// Returns a file that is built from the sources under test, and stored with their results.
    fn current(&self, name: &str, build: impl FnOnce() -> Result<PathBuf>) -> Result<PathBuf> {
        build_once(self.progress.directory().join(name), || {
            let file = build()?;
            self.progress.ensure_unchanged()?;
            Ok(file)
        })
    }

    /// Returns a dynamically linked build. Some faults preload a library, which a static build ignores.
    pub(super) fn dynamic(&self) -> Result<PathBuf> {
        self.current("dynamic/shardloom", || BinaryBuilder::native()?.build_dynamic())
    }

    /// Returns the static build for the packages. It is trained if the machine has the tool for that.
    pub(super) fn packaged(&self) -> Result<PathBuf> {
        let builder = BinaryBuilder::native()?;
        if builder.find_profdata().is_ok() {
            // Each training gives another profile, which would restart an interrupted optimised build.
            let profile = self.current("training.profdata", || builder.train())?;
            self.current("trained/shardloom", || builder.build_with_profile(&profile))
        } else {
            self.current("static/shardloom", || builder.build_plain())
        }
    }

    pub(super) fn train(&self) -> Result<Skips> {
        if BinaryBuilder::native()?.find_profdata().is_err() {
            return Ok(vec!["profile training: `rustup component add llvm-tools` failed".to_owned()]);
        }
        self.packaged().map(|_| Skips::new())
    }

    /// Returns a binary of the previous release.
    pub(super) fn previous(&self) -> Result<PathBuf> {
        if let Some(path) = self.previous {
            return Ok(fs::canonicalize(path)?);
        }
        let directory = repository().join("target/releases").join(PREVIOUS_COMMIT);
        build_once(directory.join("shardloom"), || {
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
        })
    }
}

/// Fails unless `binary` has the previous version. An upgrade from the current one would prove nothing.
pub(super) fn check_previous(binary: &Path) -> Result<()> {
    let path = fs::canonicalize(binary).with_context(|| format!("--previous-binary {}", binary.display()))?;
    let version = output(Command::new(path).arg("--version"))?;
    ensure!(
        version.split_whitespace().take(2).eq(["shardloom", PREVIOUS_VERSION]),
        "--previous-binary must be shardloom {PREVIOUS_VERSION}, but {} is {}",
        binary.display(),
        version.lines().next().unwrap_or("another program"),
    );
    Ok(())
}

/// Returns `path`. If that file does not exist, copies it there atomically from a build.
fn build_once(path: PathBuf, build: impl FnOnce() -> Result<PathBuf>) -> Result<PathBuf> {
    if !path.exists() {
        fs::create_dir_all(path.parent().context("the path has no directory")?)?;
        let part = path.with_extension("part");
        fs::copy(build()?, &part)?;
        fs::rename(part, &path)?;
    }
    Ok(path)
}
