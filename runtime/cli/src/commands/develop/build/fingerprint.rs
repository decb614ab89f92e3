//! Records the inputs of a project's component, so that a deploy can tell whether the component is out of
//! date.
//!
//! `build` writes a record to a git-ignored directory in the project. It holds a hash of the component
//! and the digest of all its inputs. Modification times are unreliable, because clones, copies and caches
//! change them.
//!
//! A gateway's component is its code, followed by its files. The record has a second digest for the inputs of
//! the code, so that a change to the files needs no compiler.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::Context;
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use shardloom_protocol::digest::checksum;

use super::{assets, javascript, venv};
use crate::project::{PROJECT_FILE, Project};
use crate::source::{SourceFile, files};

/// The directory that holds the build record.
const DIRECTORY: &str = ".shardloom";
const RECORD_FILE: &str = "built.json";

/// The number of earlier components that a record lists. It covers a long session of `dev --watch`.
const EARLIER_COMPONENTS_MAX: usize = 1_000;

/// Lock files, which pin a component's dependencies. A build may change them, so they are hashed after it.
const LOCK_FILES: [&str; 2] = ["Cargo.lock", "package-lock.json"];

/// The state of a component relative to its source.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum BuildStatus {
    /// The component was built from the current source.
    Current,
    /// The component was built from different source, the last build failed, or its record is unreadable.
    OutOfDate,
    /// There is no component.
    Missing,
    /// The component was not built here. Holds a source file that is newer than it, if any.
    External(Option<PathBuf>),
}

#[derive(Debug, Default, Deserialize, Serialize)]
struct BuildRecord {
    /// The checksum of the component.
    component: u128,
    /// The digest of the component's inputs. `None` during a build and after a failed one.
    made_of: Option<String>,
    /// The inputs that the compiler reported, relative to the project.
    #[serde(default)]
    inputs: Vec<PathBuf>,
    /// Set if the component has files.
    #[serde(default)]
    code: Option<CodeRecord>,
    /// The checksums of the components that were built here before, newest first. A project that was renamed
    /// leaves its old component behind, and would find it again under its old name.
    #[serde(default)]
    earlier: Vec<u128>,
}

#[derive(Debug, Deserialize, Serialize)]
struct CodeRecord {
    /// The size of the sections that follow the code.
    sections_bytes: usize,
    /// The digest of the code's inputs.
    made_of: String,
}

/// The compiler's output for the current source.
pub(super) struct CurrentCode {
    pub(super) bytes: Vec<u8>,
    /// The absolute paths of the inputs that the compiler reported.
    pub(super) inputs: Vec<PathBuf>,
}

/// The facts about a build that its record needs.
#[derive(Default)]
pub(super) struct BuildOutput {
    /// The absolute paths of the inputs that the compiler reported.
    pub(super) inputs: Vec<PathBuf>,
    /// The size of the sections that follow the code.
    pub(super) sections_bytes: usize,
}

/// A build in progress.
pub(super) struct PendingBuild<'a> {
    directory: &'a Path,
    project: &'a Project,
    source: String,
    code_source: Option<String>,
    started: SystemTime,
}

impl BuildStatus {
    /// Determines the status of a project's component.
    pub(super) fn check(directory: &Path, project: &Project) -> anyhow::Result<BuildStatus> {
        let component = project.component_path(directory);
        if !component.exists() {
            return Ok(BuildStatus::Missing);
        }
        let record = read(directory);
        let component_checksum = file_checksum(&component)?;
        let is_unreadable = record.is_none() && directory.join(DIRECTORY).join(RECORD_FILE).exists();
        if is_unreadable || record.as_ref().is_some_and(|record| record.earlier.contains(&component_checksum))
        {
            return Ok(BuildStatus::OutOfDate);
        }
        let Some(record) = record.filter(|record| record.component == component_checksum) else {
            let built_at = component.metadata().and_then(|metadata| metadata.modified()).ok();
            let newer = sources(directory, project).find(|file| file.metadata.modified().ok() > built_at);
            return Ok(BuildStatus::External(newer.map(|file| file.path)));
        };
        let now = full_digest(directory, project, &source_digest(directory, project), &record.inputs)?;
        Ok(if record.made_of.as_ref() == Some(&now) { BuildStatus::Current } else { BuildStatus::OutOfDate })
    }
}

impl CurrentCode {
    /// Returns the code in a gateway's component, unless one of its inputs has changed.
    pub(super) fn read(directory: &Path, project: &Project) -> Option<CurrentCode> {
        let source = code_source_digest(directory, project)?;
        let BuildRecord { component, inputs, code, .. } = read(directory)?;
        let code = code?;
        let mut bytes = fs::read(project.component_path(directory)).ok()?;
        if checksum(&bytes) != component || code_digest(directory, &source, &inputs).ok()? != code.made_of {
            return None;
        }
        bytes.truncate(bytes.len().checked_sub(code.sections_bytes)?);
        let base = directory.canonicalize().ok()?;
        Some(CurrentCode { bytes, inputs: inputs.iter().map(|path| base.join(path)).collect() })
    }
}

impl PendingBuild<'_> {
    /// Marks the existing component as out of date until the build succeeds.
    pub(super) fn new<'a>(directory: &'a Path, project: &'a Project) -> anyhow::Result<PendingBuild<'a>> {
        let component = project.component_path(directory);
        if component.exists() {
            let component = file_checksum(&component)?;
            write(directory, BuildRecord { component, ..BuildRecord::default() })?;
        }
        Ok(PendingBuild {
            directory,
            project,
            started: SystemTime::now(),
            source: source_digest(directory, project),
            code_source: code_source_digest(directory, project),
        })
    }

    /// Records the inputs of the built component.
    pub(super) fn finish(self, component: &Path, output: &BuildOutput) -> anyhow::Result<()> {
        let inputs = &output.inputs;
        let build_time = self.started..SystemTime::now();
        // These files are hashed only now, so the component may lack an edit from during the build.
        let was_edited =
            inputs.iter().filter(|path| !LOCK_FILES.iter().any(|lock| path.ends_with(lock))).any(|path| {
                path.metadata()
                    .and_then(|metadata| metadata.modified())
                    .is_ok_and(|time| build_time.contains(&time))
            });
        let base = self.directory.canonicalize()?;
        let inputs = Vec::from_iter(inputs.iter().filter_map(|path| relative_path(&base, path)));
        let made_of =
            (!was_edited).then_some(full_digest(self.directory, self.project, &self.source, &inputs)?);
        let code = match self.code_source.filter(|_| !was_edited) {
            Some(source) => Some(CodeRecord {
                sections_bytes: output.sections_bytes,
                made_of: code_digest(self.directory, &source, &inputs)?,
            }),
            None => None,
        };
        let component = file_checksum(component)?;
        write(self.directory, BuildRecord { component, made_of, inputs, code, earlier: Vec::new() })
    }
}

/// Both paths must be absolute.
fn relative_path(base: &Path, path: &Path) -> Option<PathBuf> {
    base.ancestors().enumerate().find_map(|(depth, ancestor)| {
        Some(Path::new(&"../".repeat(depth)).join(path.strip_prefix(ancestor).ok()?))
    })
}

/// Returns the component's source files. `shardloom.toml` is excluded, because most of it only affects
/// deploys. So are a gateway's files and its listed projects.
fn sources(directory: &Path, project: &Project) -> impl Iterator<Item = SourceFile> {
    let parts =
        project.gateway.workloads.iter().chain(&project.gateway.assets).map(|path| directory.join(path));
    let excluded = Vec::from_iter(parts.chain([directory.join(PROJECT_FILE)]));
    files(directory).into_iter().filter(move |file| !excluded.iter().any(|path| file.path.starts_with(path)))
}

/// Returns a digest of all source files and of the settings that affect the build.
fn source_digest(directory: &Path, project: &Project) -> String {
    hash_sources(directory, project, |_| true)
}

/// Like [`source_digest`], for the code of a project that has files. The sources of generated files can be
/// anywhere in the project, and only the JavaScript compiler reports which ones it has read.
fn code_source_digest(directory: &Path, project: &Project) -> Option<String> {
    project.gateway.assets.as_ref()?;
    let has_other_sources = project.language.is_javascript() && project.gateway.build.is_some();
    Some(hash_sources(directory, project, |path| !has_other_sources || javascript::configures_build(path)))
}

/// Hashes the settings, the names of all source files, and the contents of the selected ones. A new name can
/// change which file an import refers to.
fn hash_sources(directory: &Path, project: &Project, is_selected: impl Fn(&Path) -> bool) -> String {
    let mut hasher = Sha256::new();
    hasher.update(format!("{} {}\n", project.language, project.deploy.key_from.is_some()));
    hasher.update(project.kind.placement_world().unwrap_or_default());
    let mut paths: Vec<PathBuf> = sources(directory, project).map(|file| file.path).collect();
    paths.sort();
    for path in paths {
        let name = path.strip_prefix(directory).unwrap_or(&path);
        if is_selected(name) {
            hash_files(&mut hasher, directory, [path]);
        } else {
            hasher.update(format!("{name:?}\n"));
        }
    }
    hex(hasher)
}

fn hash_files(hasher: &mut Sha256, directory: &Path, paths: impl IntoIterator<Item = PathBuf>) {
    for path in paths {
        let name = path.strip_prefix(directory).unwrap_or(&path);
        // Hash only the name of an unreadable or non-regular file. The compiler decides whether it matters.
        let sum = if path.is_file() { file_checksum(&path).ok() } else { None };
        hasher.update(format!("{sum:?} {name:?}\n"));
    }
}

/// Combines the digest of the code with that of a gateway's files.
fn full_digest(
    directory: &Path,
    project: &Project,
    source: &str,
    inputs: &[PathBuf],
) -> anyhow::Result<String> {
    let mut hasher = Sha256::new();
    hasher.update(code_digest(directory, source, inputs)?);
    if let Some(root) = &project.gateway.assets {
        hasher.update(format!("{:?} {:?}\n", project.gateway.build, project.gateway.fallback));
        if let Some(routing) = &project.gateway.routing {
            hasher.update(serde_json::to_vec(routing)?);
        }
        // The build reports why the files cannot be listed.
        let files = assets::list(&directory.join(root)).unwrap_or_default();
        hash_files(&mut hasher, directory, files.into_iter().map(|file| file.path));
    }
    Ok(hex(hasher))
}

/// Combines a source digest with the inputs that are known only after a build: reported files, lock files and
/// installed packages.
fn code_digest(directory: &Path, source: &str, inputs: &[PathBuf]) -> anyhow::Result<String> {
    let mut hasher = Sha256::new();
    hasher.update(source);
    hash_files(&mut hasher, directory, inputs.iter().map(|path| directory.join(path)));
    for lock in LOCK_FILES.map(|lock| directory.join(lock)) {
        if lock.exists() {
            hasher.update(file_checksum(&lock)?.to_le_bytes());
        }
    }
    for package in venv::packages(directory) {
        hasher.update(format!("{package:?}\n"));
    }
    Ok(hex(hasher))
}

fn file_checksum(file: &Path) -> anyhow::Result<u128> {
    Ok(checksum(&fs::read(file).with_context(|| file.display().to_string())?))
}

fn hex(digest: Sha256) -> String {
    HEXLOWER.encode(&digest.finalize())
}

fn read(directory: &Path) -> Option<BuildRecord> {
    serde_json::from_slice(&fs::read(directory.join(DIRECTORY).join(RECORD_FILE)).ok()?).ok()
}

/// Replaces the record, and moves the previous component to `earlier`.
fn write(directory: &Path, mut record: BuildRecord) -> anyhow::Result<()> {
    let previous =
        read(directory).into_iter().flat_map(|old| std::iter::once(old.component).chain(old.earlier));
    record.earlier = previous.filter(|old| *old != record.component).take(EARLIER_COMPONENTS_MAX).collect();
    let record_dir = directory.join(DIRECTORY);
    let context = || record_dir.display().to_string();
    fs::create_dir_all(&record_dir).with_context(context)?;
    fs::write(record_dir.join(".gitignore"), "*\n").with_context(context)?;
    fs::write(record_dir.join(RECORD_FILE), serde_json::to_vec(&record)?).with_context(context)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::project::{Language, ProjectKind};

    #[test]
    fn code_outlasts_edits_of_the_page() {
        let directory = tempfile::tempdir().unwrap();
        let root = &directory.path().canonicalize().unwrap();
        let put = |path: &str, text: &str| {
            fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
            fs::write(root.join(path), text).unwrap();
        };
        let gateway = "[gateway]\nbuild = 'vite'\nassets = 'dist'\n[deploy]\nkey_from = 'none'";
        put(PROJECT_FILE, &format!("name = 'a'\nlanguage = 'typescript'\n{gateway}"));
        let page_files = ["page/main.ts", "index.html", "dist/index.html"];
        let code_files = ["handler.ts", "tsconfig.json", "wit/a.wit", "shardloom-guest/bin/a.js", "a.wasm"];
        page_files.iter().chain(&code_files).for_each(|file| put(file, "one"));
        let project = Project::open(root).unwrap();
        let code = || CurrentCode::read(root, &project).map(|code| code.bytes);
        let build = || {
            let pending = PendingBuild::new(root, &project).unwrap();
            put("a.wasm", "code+files");
            let output = BuildOutput { inputs: vec![root.join("handler.ts")], sections_bytes: 6 };
            pending.finish(&root.join("a.wasm"), &output).unwrap();
        };
        for file in page_files {
            build();
            put(file, "another");
            assert_eq!(BuildStatus::check(root, &project).unwrap(), BuildStatus::OutOfDate, "{file}");
            assert_eq!(code(), Some(b"code".into()), "{file}");
        }
        for file in code_files.into_iter().chain(["new.ts", "package-lock.json"]) {
            build();
            put(file, "another");
            assert_eq!(code(), None, "{file}");
        }
    }

    #[test]
    fn component_under_an_earlier_name_is_out_of_date() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        let projects = ["a", "b"].map(|name| Project::new(name, ProjectKind::Workload, Language::Rust));
        for project in &projects {
            let pending = PendingBuild::new(root, project).unwrap();
            fs::write(project.component_path(root), &project.name).unwrap();
            pending.finish(&project.component_path(root), &BuildOutput::default()).unwrap();
        }
        let statuses = projects.map(|project| BuildStatus::check(root, &project).unwrap());
        assert_eq!(statuses, [BuildStatus::OutOfDate, BuildStatus::Current]);
    }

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
            pending.finish(&root.join("a.wasm"), &BuildOutput::default()).unwrap();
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
        put(".shardloom/built.json", r#"{"component":"a5a5"}"#);
        assert_eq!(status(), BuildStatus::OutOfDate);
        assert_eq!(fs::read_to_string(root.join(".shardloom/.gitignore")).unwrap(), "*\n");
    }
}
