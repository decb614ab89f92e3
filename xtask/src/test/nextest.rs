//! Runs the workspace's tests with cargo-nextest. `.config/nextest.toml` has their profiles.
//!
//! A Rust test cannot mark itself as skipped while it runs. It prints a notice and returns, and nextest would
//! count that as a pass. This module therefore replaces nextest's totals with its own.

use std::ffi::{OsStr, OsString};
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use shardloom_harness::artefacts;

use super::guarantees;
use crate::suite::{Skips, Tier};
use crate::{cargo_tool, runner};

/// The number of concurrent tests in addition to one per CPU. Cluster tests spend half their time waiting for
/// leases and elections.
const EXTRA_TESTS: usize = 2;

/// The `threads-required` of an ordinary test in `.config/nextest.toml`.
const SLOTS_PER_TEST: usize = 2;

/// The tests that CI adds to the default profile, besides those of [`guarantees`]. The excluded tests
/// take minutes, and only `--all` installs the Python compiler before the Rust tests.
const CI_FILTER: &str = "package(xtask) | package(shardloom-compatibility) \
    - test(/^migration::survives_/) - test(=rebuilt_workflows::python)";

/// The text before each test's name in the JUnit report.
const TEST_CASE: &str = "<testcase name=\"";

/// One run of nextest.
pub struct Nextest {
    profile: &'static str,
    /// The tests that must be part of the run.
    required: &'static [&'static str],
    arguments: Vec<OsString>,
    environment: Vec<(&'static str, OsString)>,
}

impl Nextest {
    pub fn new(tier: Tier) -> Self {
        let profile = match tier {
            Tier::Quick => "quick",
            Tier::Default | Tier::Ci => "default",
            Tier::All => "all",
        };
        let nextest = Nextest { profile, required: &[], arguments: Vec::new(), environment: Vec::new() };
        if tier != Tier::Ci {
            return nextest;
        }
        Nextest { required: guarantees::TESTS, ..nextest }
            .args(["--ignore-default-filter", "--filterset=default()", "--filterset", CI_FILTER])
            .args(guarantees::TESTS.iter().map(|name| format!("--filterset=test(={name})")))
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
        nextest.args(["nextest", "run", "--locked", "--workspace", "--color=never", "--retries=0"]);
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
        for name in self.required {
            ensure!(junit.contains(&format!("{TEST_CASE}{name}\"")), "the required test {name} did not run");
        }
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
    use super::*;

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
