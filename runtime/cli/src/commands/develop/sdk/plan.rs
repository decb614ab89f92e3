//! Compares a project's copy of the SDK with this binary's, and applies the difference.

use std::collections::BTreeSet;
use std::fs;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use serde::Serialize;

use super::files::{CLIENT, PROGRAM_FILE, SDK, files};
use super::record::{RECORD_FILE, SdkRecord, digest};
use crate::project::Project;
use crate::sdk_files::Files;
use crate::source;

/// The changes that bring a copy up to date. All paths are relative to the project.
#[derive(Default, Serialize)]
pub(super) struct UpdatePlan {
    pub(super) added: Vec<String>,
    pub(super) updated: Vec<String>,
    pub(super) removed: Vec<String>,
    /// The edited files that the update would replace.
    pub(super) conflicts: Vec<String>,
    /// The edited files that have not changed in the SDK.
    pub(super) kept: Vec<String>,
    #[serde(skip)]
    pub(super) record: SdkRecord,
    #[serde(skip)]
    files: Files,
}

/// Returns the part of the SDK that a path can belong to. Python and C have theirs in the project's root.
fn part_of(path: &str) -> Option<&'static str> {
    let is_in_root = path.starts_with("shardloom_") || path == "shardloom.h" || path == PROGRAM_FILE;
    [SDK, CLIENT, "wit/"].into_iter().find(|part| path.starts_with(part)).or(is_in_root.then_some(""))
}

impl UpdatePlan {
    pub(super) fn new(directory: &Path, project: &Project) -> anyhow::Result<UpdatePlan> {
        // Links are not followed, because their targets are not the project's.
        let existing = source::files(directory).into_iter().filter(|file| file.metadata.is_file());
        let existing: Vec<String> = existing
            .filter_map(|file| Some(file.path.strip_prefix(directory).ok()?.to_str()?.to_owned()))
            .filter(|path| part_of(path).is_some())
            .collect();
        let record = SdkRecord::read(directory)?;
        let is_deleted = |path: &&String| {
            path.split('/').next().is_some_and(|top| directory.join(top).symlink_metadata().is_err())
        };
        let paths = existing.iter().chain(record.paths().filter(is_deleted));
        let parts: BTreeSet<_> = paths.map(|path| part_of(path)).collect();
        let mut files = files(project, !parts.contains(&Some(SDK)))?;
        files.retain(|path, _| parts.contains(&part_of(path)));
        ensure!(!files.is_empty(), "{} has no copy of the {} SDK", directory.display(), project.language);

        let mut plan = UpdatePlan { record, ..UpdatePlan::default() };
        for (path, bytes) in files.iter().filter(|(path, _)| !path.ends_with(PROGRAM_FILE)) {
            let wanted = digest(path, bytes);
            let list = match read_digest(directory, path)? {
                None => &mut plan.added,
                Some(found) if found == wanted => continue,
                Some(found) if plan.record.has(path, &found) => &mut plan.updated,
                Some(_) if plan.record.has(path, &wanted) => &mut plan.kept,
                Some(_) => &mut plan.conflicts,
            };
            list.push(path.clone());
        }
        let updated_parts: BTreeSet<_> = files.keys().map(|path| part_of(path)).collect();
        for path in existing {
            let is_obsolete = !files.contains_key(&path) && updated_parts.contains(&part_of(&path));
            if is_obsolete
                && read_digest(directory, &path)?.is_some_and(|found| plan.record.has(&path, &found))
            {
                plan.removed.push(path);
            }
        }
        plan.removed.sort();
        Ok(UpdatePlan { files, ..plan })
    }

    pub(super) fn is_empty(&self) -> bool {
        [&self.added, &self.updated, &self.removed, &self.conflicts].iter().all(|paths| paths.is_empty())
    }

    /// Applies the plan, and returns the directory with the previous files, if any were replaced. Each file
    /// changes atomically and the record last, so an interrupted update can be repeated.
    pub(super) fn apply(&self, directory: &Path) -> anyhow::Result<Option<PathBuf>> {
        let backup = self.back_up(directory)?;
        let programs = self.files.keys().filter(|path| path.ends_with(PROGRAM_FILE));
        for path in [&self.added, &self.updated, &self.conflicts].into_iter().flatten().chain(programs) {
            replace(&directory.join(path), &self.files[path])?;
        }
        for path in &self.removed {
            fs::remove_file(directory.join(path)).with_context(|| format!("cannot remove {path}"))?;
        }
        replace(&directory.join(RECORD_FILE), SdkRecord::of(&self.files).encode()?.as_bytes())?;
        Ok(backup)
    }

    fn back_up(&self, directory: &Path) -> anyhow::Result<Option<PathBuf>> {
        let mut paths = [&self.updated[..], &self.removed, &self.conflicts].concat();
        if paths.is_empty() {
            return Ok(None);
        }
        paths.extend(directory.join(RECORD_FILE).exists().then(|| RECORD_FILE.to_owned()));
        let parent = directory.join(".shardloom");
        replace(&parent.join(".gitignore"), b"*\n")?;
        let mut candidates = (1..u32::MAX).map(|number| parent.join(format!("sdk-backup-{number}")));
        let backup = candidates.find(|path| !path.exists()).context("too many backups")?;
        for path in paths {
            let content = fs::read(directory.join(&path)).with_context(|| format!("cannot read {path}"))?;
            replace(&backup.join(path), &content)?;
        }
        Ok(Some(backup))
    }
}

fn read_digest(directory: &Path, path: &str) -> anyhow::Result<Option<String>> {
    match fs::read(directory.join(path)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        content => Ok(Some(digest(path, &content.with_context(|| format!("cannot read {path}"))?))),
    }
}

pub(super) fn replace(path: &Path, content: &[u8]) -> anyhow::Result<()> {
    let write = || {
        let parent = path.parent().unwrap_or(Path::new("."));
        fs::create_dir_all(parent)?;
        let permissions = path.metadata().map_or(fs::Permissions::from_mode(0o666), |old| old.permissions());
        let mut file = tempfile::Builder::new().permissions(permissions).tempfile_in(parent)?;
        file.write_all(content)?;
        file.persist(path).map(drop).map_err(|failure| failure.error)
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;
    use crate::project::{Language, ProjectKind};

    #[test]
    fn update_loses_no_edit_in_any_language() {
        for &language in Language::value_variants() {
            let temporary = tempfile::tempdir().unwrap();
            let directory = temporary.path();
            let project = Project::new("a", ProjectKind::Workload, language);
            let mut old = files(&project, false).unwrap();
            assert!(old.keys().all(|path| part_of(path).is_some()));
            let mut paths = old.clone().into_keys().filter(|path| !path.ends_with(PROGRAM_FILE));
            let [added, updated, conflict, kept] = std::array::from_fn(|_| paths.next().unwrap());
            let (removed, own) = (format!("{kept}.old"), format!("{kept}.own"));
            old.remove(&added);
            old.extend([&updated, &conflict, &removed].map(|path| (path.clone(), "old\n".into())));
            old.insert(RECORD_FILE.into(), SdkRecord::of(&old).encode().unwrap().into());
            old.extend([&conflict, &kept, &own].map(|path| (path.clone(), "edit".into())));
            for (path, bytes) in &old {
                let windows = str::from_utf8(bytes).map(|text| text.replace('\n', "\r\n").into_bytes());
                replace(&directory.join(path), windows.as_ref().unwrap_or(bytes)).unwrap();
            }

            let plan = UpdatePlan::new(directory, &project).unwrap();
            let lists = [&plan.added, &plan.updated, &plan.removed, &plan.conflicts, &plan.kept];
            assert_eq!(
                lists.map(|paths| paths.concat()),
                [&added, &updated, &removed, &conflict, &kept].map(String::clone)
            );
            let backup = plan.apply(directory).unwrap().unwrap();
            for path in [backup.join(conflict), directory.join(kept), directory.join(own)] {
                assert_eq!(fs::read_to_string(path).unwrap(), "edit");
            }
            assert!(UpdatePlan::new(directory, &project).unwrap().is_empty());

            let record = fs::read(directory.join(RECORD_FILE)).unwrap();
            fs::remove_dir_all(directory).unwrap();
            replace(&directory.join(RECORD_FILE), &record).unwrap();
            assert!(UpdatePlan::new(directory, &project).unwrap().added.contains(&updated));
        }
    }
}
