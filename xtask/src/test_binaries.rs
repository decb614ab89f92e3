//! The workspace's test binaries. Cargo builds them, but xtask runs them. That lets binaries that mostly wait
//! run alongside a CPU-bound one, and lets a binary that has passed be skipped until it is rebuilt.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use serde::Deserialize;
use shardloom_harness::artefacts;

use crate::step::{self, CommandStep};

/// Packages whose tests neither read the repository nor start other binaries built here. An unchanged test
/// binary of these packages will pass again.
const HERMETIC_PACKAGES: [&str; 11] = [
    "runtime/api",
    "runtime/cluster",
    "runtime/control",
    "runtime/discovery",
    "runtime/objects",
    "runtime/protocol",
    "runtime/sharding",
    "runtime/store",
    "runtime/threads",
    "runtime/transport",
    "tests/simulation",
];

/// The directory of marker files for binaries that have passed.
const PASSED: &str = "target/passed";

#[derive(Debug)]
pub(crate) struct TestBinary {
    /// The package directory, such as `tests/cluster`.
    pub(crate) package: PathBuf,
    /// Cargo's target name: the library's name, or that of a file in `tests/`.
    pub(crate) target: String,
    path: PathBuf,
}

/// A JSON message from a cargo build.
#[derive(Deserialize)]
struct CargoArtifact {
    reason: String,
    executable: Option<PathBuf>,
    manifest_path: Option<PathBuf>,
    target: Option<ArtifactTarget>,
    profile: Option<ArtifactProfile>,
}

#[derive(Deserialize)]
struct ArtifactTarget {
    name: String,
}

#[derive(Deserialize)]
struct ArtifactProfile {
    test: bool,
}

/// Builds all test binaries and the `shardloom` binary.
pub(crate) fn build() -> Result<Vec<TestBinary>> {
    let args = ["test", "--locked", "--workspace", "--no-run", "--message-format=json-render-diagnostics"];
    let mut programs = Vec::new();
    for line in step::cargo(args).output()?.lines() {
        let built: CargoArtifact = serde_json::from_str(line).context("what cargo says of a build")?;
        let CargoArtifact { reason, executable, manifest_path, target, profile } = built;
        let is_test = reason == "compiler-artifact" && profile.is_some_and(|profile| profile.test);
        if let (true, Some(path), Some(manifest), Some(target)) = (is_test, executable, manifest_path, target)
        {
            let package = manifest.parent().context("a manifest in no directory")?;
            let package = package.strip_prefix(artefacts::workspace())?.to_owned();
            programs.push(TestBinary { package, target: target.name, path });
        }
    }
    if programs.is_empty() {
        bail!("cargo names no test program");
    }
    Ok(programs)
}

impl TestBinary {
    /// Returns whether this is the given target of the given package.
    pub(crate) fn is(&self, package: &str, target: &str) -> bool {
        self.package == Path::new(package) && self.target == target
    }

    /// Returns a step that runs the binary with these arguments, as `cargo test` would. Fails if there is no
    /// `shardloom` binary to test.
    pub(crate) fn step(&self, arguments: &[String]) -> Result<CommandStep> {
        self.with_test_env(step::program(&self.path, arguments))
    }

    /// Like [`Self::step`], but with no arguments and at the lowest CPU priority.
    pub(crate) fn low_priority_step(&self) -> Result<CommandStep> {
        self.with_test_env(step::program("nice", ["-n".as_ref(), "19".as_ref(), self.path.as_os_str()]))
    }

    fn with_test_env(&self, step: CommandStep) -> Result<CommandStep> {
        let directory = artefacts::workspace().join(&self.package);
        let step = step.directory(&directory).env("CARGO_MANIFEST_DIR", &directory);
        Ok(step.env("SHARDLOOM_BIN", artefacts::binary()?))
    }

    /// Returns whether this build of the binary has passed on this machine and would pass again.
    pub(crate) fn has_passed(&self) -> bool {
        let modified = |path: &Path| fs::metadata(path).and_then(|file| file.modified()).ok();
        let passed = self.marker_path().and_then(|marker| modified(&marker));
        HERMETIC_PACKAGES.iter().any(|package| self.package == Path::new(package))
            && passed.is_some_and(|passed| Some(passed) > modified(&self.path))
    }

    /// Records that the binary has passed.
    pub(crate) fn mark_passed(&self) -> Result<()> {
        let marker = self.marker_path().context("a program without a name")?;
        fs::create_dir_all(marker.parent().context("a note in no directory")?)?;
        File::create(&marker).with_context(|| marker.display().to_string())?;
        Ok(())
    }

    fn marker_path(&self) -> Option<PathBuf> {
        Some(artefacts::workspace().join(PASSED).join(self.path.file_name()?))
    }
}
