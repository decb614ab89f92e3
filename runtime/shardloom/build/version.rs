//! Determines the text of `--version`.

use std::path::Path;
use std::process::Command;

/// Named explicitly, because git would otherwise find any repository that encloses an unpacked source
/// archive. In a worktree this is a file, which git follows.
const GIT_DIR: &str = "../../.git";
/// The number of digits shown. Git's own abbreviation varies between clones.
const COMMIT_DIGITS: usize = 8;

pub(crate) fn embed() {
    watch_head();
    let suffix = commit().map(|commit| format!(" ({commit})")).unwrap_or_default();
    println!("cargo::rustc-env=VERSION_WITH_COMMIT={}{suffix}", env!("CARGO_PKG_VERSION"));
}

fn commit() -> Option<String> {
    // An archive can also be unpacked into the root of an unrelated repository.
    git(&["cat-file", "-e", "HEAD:runtime/shardloom/Cargo.toml"])?;
    git(&["rev-parse", "HEAD"])?.get(..COMMIT_DIGITS).map(str::to_owned)
}

/// Reruns this script when `HEAD` moves to another commit.
fn watch_head() {
    let Some(worktree_dir) = git(&["rev-parse", "--git-dir"]) else { return };
    let Some(common_dir) = git(&["rev-parse", "--git-common-dir"]) else { return };
    rerun_if_changed(&Path::new(&worktree_dir).join("HEAD"));
    for directory in [&worktree_dir, &common_dir] {
        rerun_if_changed(&Path::new(directory).join("reftable"));
    }
    let Some(branch) = git(&["symbolic-ref", "--quiet", "HEAD"]) else { return };
    // A packed branch has no file until its next commit, so watch the directory in which it will appear.
    if let Some(path) = Path::new(&common_dir).join(branch).ancestors().find(|path| path.exists()) {
        rerun_if_changed(path);
    }
}

fn rerun_if_changed(path: &Path) {
    // Cargo treats a missing file as changed in every build.
    if path.exists() {
        println!("cargo::rerun-if-changed={}", path.display());
    }
}

/// Returns the output of a git command, or `None` if it fails or git is not installed.
fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").args(["--git-dir", GIT_DIR]).args(args).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim_end().to_owned())
}
