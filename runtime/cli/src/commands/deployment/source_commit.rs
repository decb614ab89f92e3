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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uncommitted_changes_are_marked() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        let git = |arguments: &str| {
            let options = "-c user.name=test -c user.email=test@example.com -c commit.gpgsign=false";
            let mut git = Command::new("git");
            git.args(options.split(' ')).args(arguments.split(' ')).current_dir(root);
            String::from_utf8(git.output().unwrap().stdout).unwrap().trim().to_owned()
        };
        std::fs::write(root.join("handler.ts"), "one").unwrap();
        git("init");
        assert_eq!(source_commit(root), None);
        git("add .");
        git("commit -m first");
        let commit = git("rev-parse --short=12 HEAD");
        assert_eq!(source_commit(root), Some(commit.clone()));
        std::fs::write(root.join("handler.ts"), "two").unwrap();
        assert_eq!(source_commit(root), Some(format!("{commit}-dirty")));
    }
}
