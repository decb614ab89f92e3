//! A Python project's virtual environment, which is its only source of packages.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

/// The directory names, in lookup order.
const NAMES: [&str; 2] = [".venv", "venv"];

/// Returns a project's virtual environments. Packages come from the first.
pub(super) fn find(directory: &Path) -> impl Iterator<Item = PathBuf> {
    NAMES.map(|name| directory.join(name)).into_iter().filter(|venv| python(venv).exists())
}

/// Returns the interpreter of a virtual environment.
pub(super) fn python(venv: &Path) -> PathBuf {
    venv.join("bin/python")
}

/// Returns the names and versions of a project's installed packages, sorted.
pub(super) fn packages(directory: &Path) -> Vec<OsString> {
    let entries = |path: PathBuf| fs::read_dir(path).into_iter().flatten().flatten();
    let libraries = find(directory).take(1).flat_map(|venv| entries(venv.join("lib")));
    let installed_packages = libraries.flat_map(|library| entries(library.path().join("site-packages")));
    let is_dist_info = |name: &OsString| Path::new(name).extension().is_some_and(|kind| kind == "dist-info");
    let mut packages: Vec<OsString> =
        installed_packages.map(|entry| entry.file_name()).filter(is_dist_info).collect();
    packages.sort();
    packages
}
