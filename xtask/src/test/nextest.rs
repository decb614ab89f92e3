//! Runs the workspace's tests with cargo-nextest. `.config/nextest.toml` has their profiles.
//!
//! A Rust test cannot mark itself as skipped while it runs. It prints a notice and returns, and nextest would
//! count that as a pass. This module therefore replaces nextest's totals with its own.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde::de::IgnoredAny;
use shardloom_harness::artefacts;

use super::filters;
use crate::suite::{Skips, Tier};
use crate::wasm_target::output;
use crate::{cargo_tool, runner};

/// The number of concurrent tests in addition to one per CPU. Cluster tests spend half their time waiting for
/// leases and elections.
const EXTRA_TESTS: usize = 2;

/// The `threads-required` of an ordinary test in `.config/nextest.toml`.
const SLOTS_PER_TEST: usize = 2;

/// The packages that are not built below [`Tier::Ci`]. They test the tooling, or need more than Rust.
const CI_PACKAGES: [&str; 5] =
    ["shardloom-compatibility", "shardloom-preload", "shardloom-simulator", "xtask", "xtask-tools"];

/// The text before each test's name in the JUnit report.
const TEST_CASE: &str = "<testcase name=\"";

/// Returns Cargo's arguments for the targets of a tier. Every tier must give the dependencies the same
/// features, or they would be compiled again.
pub(super) fn cargo_arguments(tier: Tier) -> Vec<&'static str> {
    let mut arguments = vec!["--locked", "--workspace"];
    if tier < Tier::Ci {
        // This omits the examples.
        arguments.push("--tests");
        arguments.extend(CI_PACKAGES.iter().flat_map(|package| ["--exclude", package]));
    }
    arguments
}

pub(super) struct ListedTest {
    pub(super) binary: String,
    pub(super) name: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Listing {
    rust_suites: BTreeMap<String, ListedBinary>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct ListedBinary {
    binary_name: String,
    testcases: BTreeMap<String, IgnoredAny>,
}

/// Lists all tests that a tier builds. Fails if nextest rejects one of the filters.
pub(super) fn list(tier: Tier, filters: &[String]) -> Result<Vec<ListedTest>> {
    let mut nextest = artefacts::command(cargo_tool::NEXTEST.ensure()?);
    nextest.args([
        "nextest",
        "list",
        "--message-format=json",
        "--ignore-default-filter",
        "--filterset=all()",
    ]);
    nextest.args(cargo_arguments(tier)).args(filters.iter().map(|filter| format!("--filterset={filter}")));
    let listing: Listing = serde_json::from_str(&output(&mut nextest)?)?;
    let mut tests = Vec::new();
    for ListedBinary { binary_name, testcases } in listing.rust_suites.into_values() {
        tests.extend(testcases.into_keys().map(|name| ListedTest { binary: binary_name.clone(), name }));
    }
    Ok(tests)
}

/// One run of nextest.
pub struct Nextest {
    profile: &'static str,
    arguments: Vec<OsString>,
    environment: Vec<(&'static str, OsString)>,
}

impl Nextest {
    /// Selects the tests of a tier.
    pub(super) fn new(tier: Tier) -> Self {
        let profile = match tier {
            Tier::Quick => "quick",
            Tier::Default => "default",
            Tier::Ci => return Self::filtered(&filters::ci()),
            Tier::All => "all",
        };
        Self::with_profile(profile).args(cargo_arguments(tier))
    }

    /// Selects the matching tests of any tier. In the filter, `default()` is the default tier.
    pub fn filtered(filter: &str) -> Self {
        let nextest = Self::with_profile("default").args(cargo_arguments(Tier::All));
        nextest.args(["--ignore-default-filter", "--filterset", filter])
    }

    fn with_profile(profile: &'static str) -> Self {
        Nextest { profile, arguments: Vec::new(), environment: Vec::new() }
    }

    /// Adds arguments for `cargo nextest run`.
    pub fn args(mut self, arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Self {
        self.arguments.extend(arguments.into_iter().map(|argument| argument.as_ref().to_owned()));
        self
    }

    pub fn env(mut self, name: &'static str, value: impl AsRef<OsStr>) -> Self {
        self.environment.push((name, value.as_ref().to_owned()));
        self
    }

    pub fn run(self) -> Result<Skips> {
        let report = artefacts::workspace().join("target/nextest").join(self.profile).join("junit.xml");
        if report.exists() {
            fs::remove_file(&report)?;
        }
        let cpus = thread::available_parallelism().map_or(1, usize::from);
        let mut nextest = artefacts::command(cargo_tool::NEXTEST.ensure()?);
        nextest.args(["nextest", "run", "--color=never", "--retries=0"]);
        nextest.args(["--profile", self.profile]).args(&self.arguments);
        nextest.env("NEXTEST_TEST_THREADS", ((cpus + EXTRA_TESTS) * SLOTS_PER_TEST).to_string());
        nextest.env("SHARDLOOM_BIN", artefacts::binary()?).envs(self.environment);
        let status = runner::read_lines(nextest, |line| match line.trim_start().split_once(" [") {
            Some(("Summary", _)) => {}
            Some(("PASS", _)) => eprintln!("{}", line.replacen("PASS", "DONE", 1)),
            _ => eprintln!("{line}"),
        })?;
        let junit =
            fs::read_to_string(report).ok().with_context(|| format!("nextest ran no tests: {status}"))?;
        let Totals { passed, failures, skips } = Totals::parse(&junit);
        println!("{passed} passed, {} failed, {} skipped", failures.len(), skips.len());
        ensure!(failures.is_empty(), "failed tests: {}", failures.join(", "));
        ensure!(status.success(), "nextest failed: {status}");
        Ok(skips)
    }
}

#[derive(Default)]
struct Totals {
    passed: usize,
    failures: Vec<String>,
    skips: Skips,
}

impl Totals {
    /// Parses nextest's JUnit report, in which the tests' output is escaped and so contains no tags.
    fn parse(junit: &str) -> Totals {
        let mut totals = Totals::default();
        for case in junit.split(TEST_CASE).skip(1) {
            let (name, body) = case.split_once('"').unwrap_or_default();
            if body.contains("<failure") || body.contains("<error") {
                totals.failures.push(name.to_owned());
            } else if let Some(reason) = skip_reason(body) {
                totals.skips.push(format!("{name}: {reason}"));
            } else {
                totals.passed += 1;
            }
        }
        totals
    }
}

fn skip_reason(case: &str) -> Option<String> {
    let (_, stderr) = case.split_once("<system-err>")?;
    let reason = stderr.lines().find_map(|line| line.strip_prefix("skipped: "))?;
    let entities = [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&apos;", "'"), ("&amp;", "&")];
    Some(entities.iter().fold(reason.to_owned(), |text, (entity, character)| text.replace(entity, character)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn tiers_give_dependencies_the_same_features() {
        let packages = |tier| {
            let mut tree = artefacts::cargo();
            tree.args(["tree", "--prefix=none", "--format={p} {f}"]);
            tree.args(cargo_arguments(tier).into_iter().filter(|argument| *argument != "--tests"));
            BTreeSet::from_iter(output(&mut tree).unwrap().lines().map(|line| line.replace(" (*)", "")))
        };
        let (default, all) = (packages(Tier::Default), packages(Tier::All));
        assert!(
            default.is_subset(&all),
            "compiled twice: {:?}",
            default.difference(&all).collect::<Vec<_>>()
        );
        for name in CI_PACKAGES {
            assert!(all.iter().any(|line| line.starts_with(&format!("{name} "))), "{name} is not a package");
        }
    }

    #[test]
    fn skipped_test_is_not_counted_as_passed() {
        let totals = Totals::parse(
            "<testsuite name=\"it\">\n\
             <testcase name=\"a\"><system-err>2 rows skipped: &lt;error&gt;\n</system-err></testcase>\n\
             <testcase name=\"b\"><system-err>skipped: no root\n</system-err></testcase>\n\
             <testcase name=\"c\"><system-err>log\nskipped: no &quot;npm&quot;\n</system-err></testcase>\n\
             <testcase name=\"d\"><failure/><system-err>skipped: no root\n</system-err></testcase>",
        );
        assert_eq!(totals.passed, 1);
        assert_eq!(totals.skips, ["b: no root", "c: no \"npm\""]);
        assert_eq!(totals.failures, ["d"]);
    }
}
