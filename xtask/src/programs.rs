//! The test programs of the workspace. Cargo builds them, and they are run from here: so those that wait run
//! beside one that computes, and one that has passed is left out until it is built anew.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use serde::Deserialize;
use shardloom_harness::artefacts;

use crate::step::{self, Step};

/// Packages whose test programs read nothing of the repository, and start nothing that is built here: as long
/// as such a program is the same, it passes again.
const ALONE: [&str; 11] = [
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

/// Where it is noted what has passed.
const PASSED: &str = "target/passed";

/// A test program.
#[derive(Debug)]
pub(crate) struct Program {
    /// The directory of its package, as `tests/cluster`.
    pub(crate) package: PathBuf,
    /// What cargo calls it: the library's name, or that of a file in `tests/`.
    pub(crate) target: String,
    path: PathBuf,
}

/// What cargo says of something that it has built.
#[derive(Deserialize)]
struct Artifact {
    reason: String,
    executable: Option<PathBuf>,
    manifest_path: Option<PathBuf>,
    target: Option<Target>,
    profile: Option<Profile>,
}

#[derive(Deserialize)]
struct Target {
    name: String,
}

#[derive(Deserialize)]
struct Profile {
    test: bool,
}

/// Builds all test programs, and the binary `shardloom` with them.
///
/// # Errors
/// One does not build.
pub(crate) fn build() -> Result<Vec<Program>> {
    let wanted = ["test", "--locked", "--workspace", "--no-run", "--message-format=json-render-diagnostics"];
    let mut programs = Vec::new();
    for line in step::cargo(wanted).output()?.lines() {
        let built: Artifact = serde_json::from_str(line).context("what cargo says of a build")?;
        let Artifact { reason, executable, manifest_path, target, profile } = built;
        let is_test = reason == "compiler-artifact" && profile.is_some_and(|profile| profile.test);
        if let (true, Some(path), Some(manifest), Some(target)) = (is_test, executable, manifest_path, target)
        {
            let package = manifest.parent().context("a manifest in no directory")?;
            let package = package.strip_prefix(artefacts::workspace())?.to_owned();
            programs.push(Program { package, target: target.name, path });
        }
    }
    if programs.is_empty() {
        bail!("cargo names no test program");
    }
    Ok(programs)
}

impl Program {
    /// Whether it is that one.
    pub(crate) fn is(&self, package: &str, target: &str) -> bool {
        self.package == Path::new(package) && self.target == target
    }

    /// Its run with these arguments, as `cargo test` would start it.
    ///
    /// # Errors
    /// There is no binary `shardloom` to be tested.
    pub(crate) fn step(&self, arguments: &[String]) -> Result<Step> {
        self.prepared(step::program(&self.path, arguments))
    }

    /// The same in the time that others leave.
    ///
    /// # Errors
    /// As [`Program::step`].
    pub(crate) fn patient_step(&self) -> Result<Step> {
        self.prepared(step::program("nice", ["-n".as_ref(), "19".as_ref(), self.path.as_os_str()]))
    }

    fn prepared(&self, step: Step) -> Result<Step> {
        let directory = artefacts::workspace().join(&self.package);
        let step = step.directory(&directory).env("CARGO_MANIFEST_DIR", &directory);
        Ok(step.env("SHARDLOOM_BIN", artefacts::binary()?))
    }

    /// Whether it has passed on this machine as it is, and would pass again.
    pub(crate) fn has_passed(&self) -> bool {
        let modified = |path: &Path| fs::metadata(path).and_then(|file| file.modified()).ok();
        let passed = self.note().and_then(|note| modified(&note));
        ALONE.iter().any(|package| self.package == Path::new(package))
            && passed.is_some_and(|passed| Some(passed) > modified(&self.path))
    }

    /// Notes that it has.
    ///
    /// # Errors
    /// The note cannot be written.
    pub(crate) fn note_passed(&self) -> Result<()> {
        let note = self.note().context("a program without a name")?;
        fs::create_dir_all(note.parent().context("a note in no directory")?)?;
        File::create(&note).with_context(|| note.display().to_string())?;
        Ok(())
    }

    fn note(&self) -> Option<PathBuf> {
        Some(artefacts::workspace().join(PASSED).join(self.path.file_name()?))
    }
}
