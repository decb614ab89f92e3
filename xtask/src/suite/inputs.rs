//! The files on which the result of each suite depends.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use sha2::{Digest, Sha256};

use crate::wasm_target::output;

/// Files that only some suites read. In both fields, a final `*` matches any text.
pub struct InputRule {
    pub paths: &'static [&'static str],
    pub suites: &'static [&'static str],
}

/// The first rule that matches a file applies. A file without a rule is an input of every suite. That
/// includes the pages outside `docs/`, because the binary embeds some and other tests read them.
///
/// Every rule names `manual`, which runs `tests/tidy` over all files.
pub const RULES: &[InputRule] = &[
    InputRule { paths: &["docs/operations/proxies.md"], suites: &["manual", "manual-proxies"] },
    InputRule {
        paths: &["docs/*", "ARCHITECTURE.md", "CHANGELOG.md", "CONTRIBUTING.md", "README.md", "SECURITY.md"],
        suites: &["manual"],
    },
    InputRule { paths: &["tests/tidy/src/*", "tests/tidy/tests/*"], suites: &["manual", "check"] },
    InputRule {
        paths: &["tests/cluster/tests/*"],
        suites: &["manual*", "check", "rust*", "upgrade", "h2spec", "autobahn"],
    },
    InputRule {
        paths: &["tests/simulator/src/*", "tests/simulator/tests/*", "tests/simulator/preload/src/*"],
        suites: &["manual", "check", "rust*", "simulator-*"],
    },
    InputRule {
        paths: &["tests/compatibility/tests/*", "tests/simulation/tests/*", "xtask/tools/src/bench/*"],
        suites: &["manual", "check", "rust*"],
    },
    InputRule { paths: &["xtask/tools/src/faults/*"], suites: &["manual", "check", "rust*", "fault-*"] },
];

/// Returns whether a pattern of an [`InputRule`] matches a path or a suite's name.
pub fn matches(pattern: &str, text: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == text, |prefix| text.starts_with(prefix))
}

fn is_input(path: &str, suite: &str) -> bool {
    let rule = RULES.iter().find(|rule| rule.paths.iter().any(|pattern| matches(pattern, path)));
    rule.is_none_or(|rule| rule.suites.iter().any(|pattern| matches(pattern, suite)))
}

/// A snapshot of the compiler's version and of all files that git does not ignore, whether committed or not.
pub(super) struct Sources {
    compiler: String,
    /// The mode and digest of each file, and its path.
    files: Vec<(String, String)>,
}

impl Sources {
    pub(super) fn read(repository: &Path) -> Result<Sources> {
        let scratch = tempfile::tempdir()?;
        let git = |arguments: &[&str]| {
            let mut git = Command::new("git");
            git.current_dir(repository).env("GIT_INDEX_FILE", scratch.path().join("index"));
            output(git.args(arguments))
        };
        git(&["read-tree", "HEAD"])?;
        git(&["add", "--all"])?;
        let mut files = Vec::new();
        for entry in git(&["ls-files", "--stage", "-z"])?.split_terminator('\0') {
            let (contents, path) = entry.split_once('\t').context("`git ls-files` printed no path")?;
            files.push((contents.to_owned(), path.to_owned()));
        }
        Ok(Sources { compiler: output(Command::new("rustc").arg("-vV"))?, files })
    }

    /// Returns a digest of a suite's inputs.
    pub(super) fn key(&self, suite: &str) -> String {
        let mut digest = Sha256::new_with_prefix(&self.compiler);
        for (contents, path) in self.files.iter().filter(|(_, path)| is_input(path, suite)) {
            digest.update(format!("{contents}\t{path}\0"));
        }
        format!(
            "{:016x}",
            u64::from_be_bytes(*digest.finalize().first_chunk().expect("a digest has 32 bytes"))
        )
    }
}
