//! Records the inputs of a project's component, so that a deploy can tell whether the component is out of
//! date.
//!
//! `build` writes a record to a git-ignored directory in the project. It holds the digest of the component
//! and the digest of all its inputs. Modification times are unreliable, because clones, copies and caches
//! change them.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::venv;
use crate::project::{PROJECT_FILE, Project};
use crate::source::{SourceFile, files};

/// The directory that holds the build record.
const DIRECTORY: &str = ".shardloom";
const RECORD_FILE: &str = "built.json";

/// Lock files, which pin a component's dependencies. A build may change them, so they are hashed after it.
const LOCK_FILES: [&str; 2] = ["Cargo.lock", "package-lock.json"];

/// The state of a component relative to its source.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum BuildStatus {
    /// The component was built from the current source.
    Current,
    /// The component was built from different source, or the last build failed.
    OutOfDate,
    /// There is no component.
    Missing,
    /// The component was not built here. Holds a source file that is newer than it, if any.
    External(Option<PathBuf>),
}

#[derive(Debug, Deserialize, Serialize)]
struct BuildRecord {
    /// The digest of the component.
    component: String,
    /// The digest of the component's inputs. `None` during a build and after a failed one.
    made_of: Option<String>,
}

/// A build in progress.
pub(super) struct PendingBuild<'a> {
    directory: &'a Path,
    source: String,
}

impl BuildStatus {
    /// Determines the status of a project's component.
    pub(super) fn check(directory: &Path, project: &Project) -> anyhow::Result<BuildStatus> {
        let component = project.component_path(directory);
        if !component.exists() {
            return Ok(BuildStatus::Missing);
        }
        let record = fs::read(directory.join(DIRECTORY).join(RECORD_FILE)).ok();
        let record: Option<BuildRecord> = record.and_then(|record| serde_json::from_slice(&record).ok());
        let component_digest = file_digest(&component)?;
        let Some(record) = record.filter(|record| record.component == component_digest) else {
            let built_at = component.metadata().and_then(|metadata| metadata.modified()).ok();
            let newer = sources(directory).find(|file| file.metadata.modified().ok() > built_at);
            return Ok(BuildStatus::External(newer.map(|file| file.path)));
        };
        let now = with_packages(directory, &source_digest(directory, project))?;
        Ok(if record.made_of.as_ref() == Some(&now) { BuildStatus::Current } else { BuildStatus::OutOfDate })
    }
}

impl PendingBuild<'_> {
    /// Marks the existing component as out of date until the build succeeds.
    pub(super) fn new<'a>(directory: &'a Path, project: &Project) -> anyhow::Result<PendingBuild<'a>> {
        let component = project.component_path(directory);
        if component.exists() {
            write(directory, &BuildRecord { component: file_digest(&component)?, made_of: None })?;
        }
        Ok(PendingBuild { directory, source: source_digest(directory, project) })
    }

    /// Records the inputs of the built component.
    pub(super) fn finish(self, component: &Path) -> anyhow::Result<()> {
        let made_of = Some(with_packages(self.directory, &self.source)?);
        write(self.directory, &BuildRecord { component: file_digest(component)?, made_of })
    }
}

/// Returns the component's source files. `shardloom.toml` is excluded, because most of it only affects
/// deploys.
fn sources(directory: &Path) -> impl Iterator<Item = SourceFile> {
    let manifest = directory.join(PROJECT_FILE);
    files(directory).into_iter().filter(move |file| file.path != manifest)
}

/// Returns a digest of all source files and of the settings that affect the build.
fn source_digest(directory: &Path, project: &Project) -> String {
    let mut hasher = Sha256::new();
    hasher.update(format!("{} {}\n", project.language, project.deploy.key_from.is_some()));
    // Adds nothing for a workload, so that the records of earlier releases stay valid.
    hasher.update(project.kind.placement_world().unwrap_or_default());
    let mut paths: Vec<PathBuf> = sources(directory).map(|file| file.path).collect();
    paths.sort();
    for path in paths {
        let name = path.strip_prefix(directory).unwrap_or(&path);
        // Hash only the name of an unreadable or non-regular file. The compiler decides whether it matters.
        let digest = if path.is_file() { file_digest(&path).unwrap_or_default() } else { String::new() };
        hasher.update(format!("{digest} {name:?}\n"));
    }
    hex(hasher)
}

/// Combines the source digest with the lock files and installed packages.
fn with_packages(directory: &Path, source: &str) -> anyhow::Result<String> {
    let mut hasher = Sha256::new();
    hasher.update(source);
    for lock in LOCK_FILES.map(|lock| directory.join(lock)) {
        if lock.exists() {
            hasher.update(file_digest(&lock)?);
        }
    }
    for package in venv::packages(directory) {
        hasher.update(format!("{package:?}\n"));
    }
    Ok(hex(hasher))
}

fn file_digest(file: &Path) -> anyhow::Result<String> {
    let bytes = fs::read(file).with_context(|| file.display().to_string())?;
    Ok(hex(Sha256::new_with_prefix(bytes)))
}

fn hex(digest: Sha256) -> String {
    digest.finalize().iter().map(|byte| format!("{byte:02x}")).collect()
}

fn write(directory: &Path, record: &BuildRecord) -> anyhow::Result<()> {
    let record_dir = directory.join(DIRECTORY);
    let context = || record_dir.display().to_string();
    fs::create_dir_all(&record_dir).with_context(context)?;
    fs::write(record_dir.join(".gitignore"), "*\n").with_context(context)?;
    fs::write(record_dir.join(RECORD_FILE), serde_json::to_vec(record)?).with_context(context)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn current_until_an_input_changes() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        let put = |path: &str, text: &str| {
            fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
            fs::write(root.join(path), text).unwrap();
        };
        put(PROJECT_FILE, "name = \"a\"\nlanguage = \"rust\"");
        put("src/lib.rs", "one");
        put(".venv/bin/python", "");
        let project = Project::open(root).unwrap();
        let status = || BuildStatus::check(root, &project).unwrap();
        let build = || {
            let pending = PendingBuild::new(root, &project).unwrap();
            put("a.wasm", "built");
            put("Cargo.lock", "by the build");
            pending.finish(&root.join("a.wasm")).unwrap();
            assert_eq!(status(), BuildStatus::Current);
        };
        assert_eq!(status(), BuildStatus::Missing);
        build();
        put("src/lib.rs", "one");
        put("target/out", "other");
        put(PROJECT_FILE, "name = \"a\"\nlanguage = \"rust\"\n[deploy.config]\na = \"b\"");
        assert_eq!(status(), BuildStatus::Current);
        for file in [
            "src/lib.rs",
            "src/new.rs",
            "Cargo.lock",
            ".venv/lib/python3/site-packages/it-2.dist-info/RECORD",
        ] {
            put(file, "another");
            assert_eq!(status(), BuildStatus::OutOfDate, "{file}");
            build();
        }
        // A failed build leaves the previous component in place.
        PendingBuild::new(root, &project).unwrap();
        assert_eq!(status(), BuildStatus::OutOfDate);
        put("a.wasm", "from elsewhere");
        assert_eq!(status(), BuildStatus::External(None));
        assert_eq!(fs::read_to_string(root.join(".shardloom/.gitignore")).unwrap(), "*\n");
    }
}
