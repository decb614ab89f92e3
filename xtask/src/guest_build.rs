//! Shared support for building guests in languages whose tools may not be installed.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The result of a guest build.
pub enum BuildStatus {
    /// The component is at its output path.
    Component,
    /// The language's tools are not installed. The text names them and says how to install them.
    Missing(String),
}

/// Returns whether a component is newer than all its sources.
pub fn is_newer(component: &Path, sources: &[PathBuf]) -> bool {
    let newest = sources.iter().filter_map(|source| newest(source)).max();
    let modified_at = fs::metadata(component).and_then(|modified_at| modified_at.modified()).ok();
    modified_at.is_some() && modified_at > newest
}

/// Returns the latest modification time of any file under `path`.
fn newest(path: &Path) -> Option<SystemTime> {
    let Ok(entries) = fs::read_dir(path) else { return fs::metadata(path).ok()?.modified().ok() };
    let entries: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    entries.iter().filter(|path| !path.ends_with("__pycache__")).filter_map(|path| newest(path)).max()
}
