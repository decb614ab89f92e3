//! Runs the workspace's tests with cargo-nextest. `.config/nextest.toml` defines the profiles.

use std::collections::BTreeSet;
use std::{fs, thread};

use anyhow::Result;
use shardloom_harness::artefacts;

use crate::{cargo_tool, step};

/// The number of concurrent tests in addition to one per CPU. Cluster tests spend half their time waiting for
/// leases and elections.
const EXTRA_TESTS: usize = 2;

/// The `threads-required` of an ordinary test in `.config/nextest.toml`.
const SLOTS_PER_TEST: usize = 2;

/// Runs the tests of a profile. `arguments` are passed to `cargo nextest run`.
pub(crate) fn run(profile: &str, arguments: &[String]) -> Result<()> {
    let cpus = thread::available_parallelism().map_or(1, usize::from);
    let slots = ((cpus + EXTRA_TESTS) * SLOTS_PER_TEST).to_string();
    let mut command = vec!["nextest", "run", "--locked", "--profile", profile, "--test-threads", &slots];
    if !arguments.iter().any(|argument| argument.starts_with("-p") || argument.starts_with("--package")) {
        command.push("--workspace");
    }
    command.extend(arguments.iter().map(String::as_str));
    let report = artefacts::workspace().join("target/nextest").join(profile).join("junit.xml");
    let nextest = step::program(cargo_tool::NEXTEST.ensure()?, command);
    nextest.env("SHARDLOOM_BIN", artefacts::binary()?).run()?;
    for notice in skip_notices(&fs::read_to_string(report)?) {
        eprintln!("some tests were {notice}");
    }
    Ok(())
}

/// Returns the distinct notices of tests that skipped themselves because the machine lacks a tool or a
/// privilege. Nextest counts such tests as passed, and does not show their output.
fn skip_notices(junit: &str) -> BTreeSet<&str> {
    let lines = junit.lines().map(|line| line.trim_start().trim_start_matches("<system-err>"));
    lines.filter(|line| line.starts_with("skipped")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_distinct_skip_notices() {
        let junit = "<testsuite skipped=\"0\">\n  <system-err>skipped: no root\n</system-err>\n\
                     <system-err>a log line\nskipped: no npm\nskipped: no root\n</system-err>";
        assert_eq!(Vec::from_iter(skip_notices(junit)), ["skipped: no npm", "skipped: no root"]);
    }
}
