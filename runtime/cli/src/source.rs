//! A project's source files: everything in its directory except generated files.

use std::fs::{self, Metadata};
use std::path::{Path, PathBuf};

/// Generated directories, and files that a build modifies.
const EXCLUDED: [&str; 6] =
    ["target", "node_modules", "venv", "__pycache__", "Cargo.lock", "package-lock.json"];

/// A source file of a project.
#[derive(Debug)]
pub(crate) struct SourceFile {
    pub(crate) path: PathBuf,
    pub(crate) metadata: Metadata,
}

/// Returns all source files, unordered. Files that are created or removed concurrently may or may not be
/// included.
pub(crate) fn files(directory: &Path) -> Vec<SourceFile> {
    let (mut source_files, mut pending) = (Vec::new(), vec![directory.to_owned()]);
    while let Some(current) = pending.pop() {
        let Ok(entries) = fs::read_dir(current) else { continue };
        for entry in entries.flatten() {
            let (name, path) = (entry.file_name(), entry.path());
            let name = name.to_string_lossy();
            if name.starts_with('.') || name.ends_with(".wasm") || EXCLUDED.contains(&&*name) {
                continue;
            }
            let Ok(metadata) = entry.metadata() else { continue };
            if metadata.is_dir() {
                pending.push(path);
            } else {
                source_files.push(SourceFile { path, metadata });
            }
        }
    }
    source_files
}
