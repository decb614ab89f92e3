//! The suite of all tests that read the manual. An edit of a page [reruns](crate::suite::inputs) no other.

use anyhow::Result;

use super::filters;
use super::nextest::Nextest;
use crate::suite::Skips;
use crate::wasm_target::repository;
use crate::{javascript_guest, runner};

const SDK_TESTS: [&str; 4] = [
    "test/class-samples.test.js",
    "test/gateway-templates.test.js",
    "test/manual.test.js",
    "test/pages.test.js",
];
const PACKAGE_TESTS: [&str; 2] = ["test/kysely.test.js", "test/tracker.test.js"];

pub fn run() -> Result<Skips> {
    let mut skips = Nextest::filtered(filters::MANUAL).run()?;
    for package in ["sdk/javascript", "tests/packages", "tests/page"] {
        javascript_guest::install_packages(&repository().join(package))?;
    }
    skips.extend(node_test("sdk/javascript", &["--import", "./testing/register.js"], &SDK_TESTS)?);
    skips.extend(node_test("tests/packages", &[], &PACKAGE_TESTS)?);
    Ok(skips)
}

fn node_test(package: &str, options: &[&str], files: &[&str]) -> Result<Skips> {
    let mut node = runner::command("node", package)?;
    node.args(options).arg("--test").args(files);
    runner::run(node)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::process::Command;

    use super::*;
    use crate::wasm_target::output;

    /// The Rust files that name pages. The filters `MANUAL` and `PROXIES` have the tests that read them.
    const RUST_FILES: [&str; 11] = [
        "runtime/shardloom/src/commands/reference.rs",
        "tests/cluster/tests/it/manual.rs",
        "tests/cluster/tests/it/placement_projects.rs",
        "tests/cluster/tests/it/proxies.rs",
        "tests/tidy/src/code_map.rs",
        "tests/tidy/src/links.rs",
        "tests/tidy/src/rules.rs",
        "xtask/src/commands.rs",
        "xtask/src/suite/inputs.rs",
        "xtask/tools/src/release_check/mod.rs",
        "xtask/tools/tests/it/monitoring.rs",
    ];
    /// Matches a string that starts with the path of a page.
    const PAGE_PATH: &str = r#"["'][./]*(docs/(concepts|design|guides|operations|reference|start)/|(ARCHITECTURE|CHANGELOG|CONTRIBUTING|SECURITY)\.md)"#;

    #[test]
    fn suite_has_every_file_that_reads_a_page() {
        let mut grep = Command::new("git");
        grep.current_dir(repository()).args(["grep", "--untracked", "-lE", PAGE_PATH, "--", ":!*.md"]);
        let readers = BTreeSet::from_iter(output(&mut grep).unwrap().lines().map(str::to_owned));
        let mut listed = BTreeSet::from(RUST_FILES.map(str::to_owned));
        listed.extend(SDK_TESTS.map(|file| format!("sdk/javascript/{file}")));
        listed.extend(PACKAGE_TESTS.map(|file| format!("tests/packages/{file}")));
        let differences = Vec::from_iter(readers.symmetric_difference(&listed));
        assert!(differences.is_empty(), "update {} and the filter MANUAL for {differences:?}", file!());
    }
}
