//! Records the suites that have passed, each under the digest of its [inputs](super::inputs). CI and the
//! release checks of all clones share these records.

use std::path::{Path, PathBuf};
use std::{env, fs};

use anyhow::{Context, Result, ensure};

use super::inputs::Sources;
use super::{Outcome, SuiteResult};
use crate::wasm_target::repository;

/// Returns the directory for files that all clones of this user share.
pub fn cache_directory() -> Result<PathBuf> {
    let configured = env::var_os("XDG_CACHE_HOME").filter(|path| !path.is_empty()).map(PathBuf::from);
    let cache = configured.or_else(|| Some(env::home_dir()?.join(".cache")));
    Ok(cache.context("set HOME or XDG_CACHE_HOME")?.join("shardloom"))
}

/// The records for a checkout's files, as they were when it was opened.
pub struct PassedSuites {
    repository: PathBuf,
    sources: Sources,
    directory: PathBuf,
}

impl PassedSuites {
    pub fn open_shared() -> Result<PassedSuites> {
        Self::open(repository(), &cache_directory()?.join("passed"))
    }

    pub fn open(repository: &Path, directory: &Path) -> Result<PassedSuites> {
        let sources = Sources::read(repository)?;
        Ok(PassedSuites { repository: repository.to_owned(), sources, directory: directory.to_owned() })
    }

    /// Returns a digest of a suite's inputs.
    pub fn key(&self, suite: &str) -> String {
        self.sources.key(suite)
    }

    /// Returns a suite's result if it has passed. A partly written result counts as none.
    pub fn load(&self, suite: &str) -> Option<SuiteResult> {
        serde_json::from_slice(&fs::read(self.path(suite)).ok()?).ok()
    }

    /// Records a pass. Any other result discards an earlier pass with the same inputs.
    pub fn save(&self, result: &SuiteResult) -> Result<()> {
        self.ensure_unchanged(&[&result.name])?;
        if result.outcome != Outcome::Passed {
            return self.discard(&result.name);
        }
        let (path, record) = (self.path(&result.name), serde_json::to_vec(result)?);
        fs::create_dir_all(&self.directory)
            .and_then(|()| fs::write(&path, record))
            .with_context(|| format!("cannot write {}", path.display()))
    }

    pub fn discard(&self, suite: &str) -> Result<()> {
        let path = self.path(suite);
        if path.exists() {
            fs::remove_file(&path).with_context(|| format!("cannot remove {}", path.display()))?;
        }
        Ok(())
    }

    /// Fails if an input of these suites has been edited in the meantime.
    pub fn ensure_unchanged(&self, suites: &[&str]) -> Result<()> {
        let current = Sources::read(&self.repository)?;
        for suite in suites {
            ensure!(
                current.key(suite) == self.key(suite),
                "the inputs of {suite} changed during the run: run the command again"
            );
        }
        Ok(())
    }

    fn path(&self, suite: &str) -> PathBuf {
        self.directory.join(format!("{suite}-{}.json", self.key(suite)))
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::wasm_target::output;

    const COMMIT: &str = "git init && git add --all \
        && git -c user.name=test -c user.email= commit --no-gpg-sign --allow-empty -m change";

    fn result(name: &str, outcome: Outcome) -> SuiteResult {
        SuiteResult { name: name.to_owned(), seconds: 1, outcome }
    }

    #[test]
    fn keeps_only_passes_with_the_same_inputs() {
        let repository = tempfile::tempdir().unwrap();
        let records = tempfile::tempdir().unwrap();
        let commit = || output(Command::new("sh").current_dir(&repository).args(["-c", COMMIT])).unwrap();
        let open = || PassedSuites::open(repository.path(), records.path()).unwrap();
        commit();

        let passed = open();
        passed.save(&result("passed", Outcome::Passed)).unwrap();
        passed.save(&result("flaky", Outcome::Passed)).unwrap();
        passed.save(&result("flaky", Outcome::Failed("wrong total".to_owned()))).unwrap();
        passed.save(&result("skipped", Outcome::Incomplete(vec!["no root".to_owned()]))).unwrap();
        fs::write(passed.path("torn"), "{\"name\":").unwrap();
        commit();
        let is_loaded = ["passed", "flaky", "skipped", "torn"].map(|name| open().load(name).is_some());
        assert_eq!(is_loaded, [true, false, false, false]);

        let new_file = repository.path().join("new.rs");
        fs::write(&new_file, "").unwrap();
        assert!(passed.save(&result("late", Outcome::Passed)).is_err());
        assert!(open().load("passed").is_none());

        fs::remove_file(new_file).unwrap();
        assert!(open().load("passed").is_some());
    }
}
