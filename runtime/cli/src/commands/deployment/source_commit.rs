//! Finds the git commit that a release is built from.

use std::path::Path;
use std::process::Command;

/// The number of digits that identify a commit in any practical repository.
const COMMIT_DIGITS: usize = 12;

/// Returns the commit of a project, with the suffix `-dirty` if its directory has uncommitted changes.
/// Returns `None` if git is not installed, or the directory is not part of a commit.
pub(super) fn source_commit(directory: &Path) -> Option<String> {
    let git = |arguments: &[&str]| {
        let output = Command::new("git").args(arguments).current_dir(directory).output().ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    };
    // The second argument fails for a directory that an enclosing repository does not track.
    let hashes = git(&["rev-parse", "HEAD", "HEAD:./"])?;
    // `npm install` makes the SDK's scripts executable, which is not a change of the source.
    let status = ["status", "--porcelain", "--untracked-files=normal", "."];
    let changes = git(&[["-c", "core.fileMode=false", "--no-optional-locks"].as_slice(), &status].concat())?;
    let suffix = if changes.is_empty() { "" } else { "-dirty" };
    Some(format!("{}{suffix}", hashes.get(..COMMIT_DIGITS)?))
}
