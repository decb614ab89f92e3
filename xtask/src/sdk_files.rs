//! Selects the test files of the JavaScript and Python handler SDKs for a tier.
//!
//! CI tests each SDK's API on the test host, and runs one file of each on a real node. It omits the files
//! that compile many more components, and one that makes 100,000 calls. Each takes minutes.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Context, Result, ensure};

use crate::suite::Tier;
use crate::wasm_target::repository;

/// A directory of test files.
pub(crate) struct SdkFiles {
    pub(crate) directory: &'static str,
    is_test: fn(&str) -> bool,
    omitted_in_ci: &'static [&'static str],
}

pub(crate) const JAVASCRIPT: SdkFiles = SdkFiles {
    directory: "sdk/javascript/test",
    is_test: |name| name.ends_with(".test.js"),
    omitted_in_ci: &["componentize.test.js", "delivery-limit.test.js"],
};

pub(crate) const PYTHON: SdkFiles = SdkFiles {
    directory: "sdk/python/tests",
    is_test: |name| name.starts_with("test") && name.ends_with(".py"),
    omitted_in_ci: &["test_classes_on_node.py", "test_flask.py"],
};

impl SdkFiles {
    /// Returns the names of the files to run. A new file is part of every tier.
    pub(crate) fn select(&self, tier: Tier) -> Result<BTreeSet<String>> {
        let mut names = BTreeSet::new();
        for entry in fs::read_dir(repository().join(self.directory)).context(self.directory)? {
            names.insert(entry?.file_name().to_string_lossy().into_owned());
        }
        names.retain(|name| (self.is_test)(name));
        if tier < Tier::All {
            for name in self.omitted_in_ci {
                ensure!(names.remove(*name), "{}/{name} does not exist: update {}", self.directory, file!());
            }
        }
        Ok(names)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ci_runs_each_sdk_on_a_node_and_omits_only_the_listed_files() {
        for (files, node_test) in [(JAVASCRIPT, "cluster.test.js"), (PYTHON, "test_cluster.py")] {
            let ci = files.select(Tier::Ci).unwrap();
            let all = files.select(Tier::All).unwrap();
            assert!(ci.contains(node_test));
            assert_eq!(Vec::from_iter(all.difference(&ci)), files.omitted_in_ci);
        }
    }

    #[test]
    fn rejects_an_omitted_file_that_was_renamed() {
        let error = SdkFiles { omitted_in_ci: &["test_old.py"], ..PYTHON }.select(Tier::Ci).unwrap_err();
        assert!(error.to_string().contains("test_old.py does not exist"), "{error}");
    }
}
