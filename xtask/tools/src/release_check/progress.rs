//! Stores the suites that have passed, so that a run can resume. A result is valid only for the sources that
//! produced it.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use xtask::suite::{Outcome, SuiteResult};
use xtask::wasm_target::output;

pub(super) struct Progress {
    repository: PathBuf,
    source_id: String,
    /// Holds one file per passed suite.
    directory: PathBuf,
    _lock: File,
}

impl Progress {
    pub(super) fn open(repository: &Path, root: &Path) -> Result<Progress> {
        fs::create_dir_all(root)?;
        let lock = File::create(root.join("lock"))?;
        lock.try_lock().context("another release check is running in this checkout")?;
        let source_id = source_id(repository)?;
        let directory = root.join(&source_id);
        fs::create_dir_all(&directory)?;
        Ok(Progress { repository: repository.to_owned(), source_id, directory, _lock: lock })
    }

    /// Returns the directory for files that belong to the current sources.
    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    pub(super) fn clear(&self) -> Result<()> {
        fs::remove_dir_all(&self.directory)?;
        Ok(fs::create_dir(&self.directory)?)
    }

    /// Returns a suite's result if it has passed. A partly written result counts as none.
    pub(super) fn load(&self, suite: &str) -> Option<SuiteResult> {
        serde_json::from_slice(&fs::read(self.path(suite)).ok()?).ok()
    }

    /// Stores a result if the suite has passed.
    pub(super) fn save(&self, result: &SuiteResult) -> Result<()> {
        self.ensure_unchanged()?;
        if result.outcome == Outcome::Passed {
            fs::write(self.path(&result.name), serde_json::to_vec(result)?)?;
        }
        Ok(())
    }

    pub(super) fn ensure_unchanged(&self) -> Result<()> {
        ensure!(
            source_id(&self.repository)? == self.source_id,
            "the sources changed during the check: see `git status`"
        );
        Ok(())
    }

    fn path(&self, suite: &str) -> PathBuf {
        self.directory.join(format!("{suite}.json"))
    }
}

/// Identifies the commit, which the binary embeds, and the contents of all files that git does not ignore.
fn source_id(repository: &Path) -> Result<String> {
    let scratch = tempfile::tempdir()?;
    let git = |arguments: &[&str]| {
        let mut git = Command::new("git");
        output(
            git.current_dir(repository).env("GIT_INDEX_FILE", scratch.path().join("index")).args(arguments),
        )
    };
    git(&["read-tree", "HEAD"])?;
    git(&["add", "--all"])?;
    Ok(format!("{:.12}-{:.12}", git(&["rev-parse", "HEAD"])?, git(&["write-tree"])?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(name: &str, outcome: Outcome) -> SuiteResult {
        SuiteResult { name: name.to_owned(), seconds: 1, outcome }
    }

    #[test]
    fn resumes_only_passed_suites_of_the_same_sources() {
        let repository = tempfile::tempdir().unwrap();
        let root = tempfile::tempdir().unwrap();
        let init =
            "git init && git -c user.name=test -c user.email= commit --no-gpg-sign --allow-empty -m first";
        output(Command::new("sh").current_dir(&repository).args(["-c", init])).unwrap();
        let open = || Progress::open(repository.path(), root.path());

        let progress = open().unwrap();
        progress.save(&result("passed", Outcome::Passed)).unwrap();
        progress.save(&result("failed", Outcome::Failed("wrong total".to_owned()))).unwrap();
        progress.save(&result("skipped", Outcome::Incomplete(vec!["no root".to_owned()]))).unwrap();
        fs::write(progress.path("torn"), "{\"name\":").unwrap();
        assert!(open().is_err(), "two checks ran at once");
        drop(progress);

        let progress = open().unwrap();
        let is_loaded = ["passed", "failed", "skipped", "torn"].map(|name| progress.load(name).is_some());
        assert_eq!(is_loaded, [true, false, false, false]);

        let new_file = repository.path().join("new.rs");
        fs::write(&new_file, "").unwrap();
        assert!(progress.save(&result("late", Outcome::Passed)).is_err());
        drop(progress);
        assert!(open().unwrap().load("passed").is_none());

        fs::remove_file(new_file).unwrap();
        assert!(open().unwrap().load("passed").is_some());
    }
}
