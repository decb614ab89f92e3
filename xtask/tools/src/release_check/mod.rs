//! `cargo xtask release-check`: runs everything that a release must pass.

mod binaries;
mod progress;

use std::ffi::OsStr;
use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum};
use shardloom_harness::artefacts;
use xtask::suite::{self, Outcome, Report, Skips, Suite, SuiteResult, Tier};
use xtask::test::nextest::Nextest;
use xtask::wasm_target::{Toolchain, repository};
use xtask::{step, test, wasm_target};

use self::binaries::Binaries;
use self::progress::Progress;
use crate::faults::FaultKind;

/// The number of suites into which the Rust tests are split, so that an interruption costs only minutes.
const RUST_PARTITIONS: usize = 4;
/// The seeds of the simulator are split for the same reason.
const SIMULATOR_SWEEPS: u32 = 2;
const SEEDS_PER_SWEEP: u32 = 250;

// The nextest filters of the tests that run against a release build.
const H2SPEC_TEST: &str = "test(=http2_suite::passes_h2spec)";
const AUTOBAHN_TEST: &str = "test(=websocket_suite::passes_autobahn)";
const PACKAGE_TESTS: &str = "binary_id(xtask-tools::it)";
const UPGRADE_TESTS: &str = "test(=upgrades::stored_state::survives_rolling_upgrade) | test(=upgrades::mixed_builds_deliver_exactly_once)";

/// Run every test, every kind of fault, an upgrade from the previous release, h2spec, Autobahn and the
/// package tests.
///
/// If the sources are unchanged, a repeated run continues with the suites that have not passed.
#[derive(Args)]
pub(crate) struct ReleaseCheck {
    /// Allow these tools to be missing. A tool that is present still runs.
    #[arg(long, value_name = "TOOL", value_delimiter = ',')]
    excuse: Vec<OptionalTool>,
    /// Install missing Debian packages, without starting their services. Requires root.
    #[arg(long)]
    install_packages: bool,
    /// A binary of the previous release [default: built from its commit]
    #[arg(long, value_name = "FILE")]
    previous_binary: Option<PathBuf>,
    /// Run only this suite, as named in the summary; may be repeated.
    #[arg(long, value_name = "NAME")]
    suite: Vec<String>,
    /// Discard the results of earlier runs.
    #[arg(long)]
    restart: bool,
}

/// A tool that some machines cannot install. Its name is also the name of its suite.
#[derive(Clone, Copy, ValueEnum)]
enum OptionalTool {
    H2spec,
    Autobahn,
    /// llvm-profdata, for the profile-guided build of the packages.
    Training,
}

impl ReleaseCheck {
    pub(crate) fn run(self) -> Result<()> {
        if let Some(path) = &self.previous_binary {
            binaries::check_previous(path)?;
        }
        let toolchain = wasm_target::ensure()?;
        let progress = Progress::open(repository(), &repository().join("target/release-check"))?;
        let binaries = Binaries { progress: &progress, previous: self.previous_binary.as_deref() };
        let mut suites = suite::select(suites(&toolchain, &binaries), &self.suite)?;
        if self.restart {
            progress.clear()?;
        }
        let mut results: Vec<SuiteResult> =
            suites.iter().filter_map(|suite| progress.load(&suite.name)).collect();
        if !results.is_empty() {
            eprintln!(
                "resuming: {} of {} suites have passed with these sources",
                results.len(),
                suites.len()
            );
            suites.retain(|suite| results.iter().all(|result| result.name != suite.name));
        }
        test::prepare(Tier::All, &toolchain, self.install_packages)?;
        results.extend(suite::run_all(&suites, |result| progress.save(result)));

        let report = excuse(results, &self.excuse);
        print!("{report}");
        report.ensure_no_failure()?;
        ensure!(!report.has_skips(), "tests were skipped: see --install-packages and --excuse");
        if self.suite.is_empty() {
            println!("the release check passed");
        } else {
            println!("the selected suites passed; run without --suite to complete the release check");
        }
        Ok(())
    }
}

fn suites<'a>(toolchain: &'a Toolchain, binaries: &'a Binaries) -> Vec<Suite<'a>> {
    let mut suites = vec![Suite::new("check", || xtask::check::all().map(|()| Skips::new()))];
    for number in 1..=RUST_PARTITIONS {
        suites.push(Suite::new(format!("rust-{number}"), move || {
            let tests = nextest(&format!("not ({H2SPEC_TEST} | {AUTOBAHN_TEST} | {PACKAGE_TESTS})"));
            tests.args([format!("--partition=hash:{number}/{RUST_PARTITIONS}")]).run()
        }));
    }
    suites.extend(test::other_suites(Tier::All, toolchain));
    let on_release = |filter| anyhow::Ok(nextest(filter).env("SHARDLOOM_BIN", binaries.dynamic()?));
    suites.extend([
        Suite::new("upgrade", move || {
            on_release(UPGRADE_TESTS)?.env("SHARDLOOM_RELEASED_BIN", binaries.previous()?).run()
        }),
        Suite::new(name(OptionalTool::H2spec), move || on_release(H2SPEC_TEST)?.run()),
        Suite::new(name(OptionalTool::Autobahn), move || on_release(AUTOBAHN_TEST)?.run()),
        Suite::new(name(OptionalTool::Training), || binaries.train()),
        Suite::new("packages", || packages(binaries)),
    ]);
    for number in 0..SIMULATOR_SWEEPS {
        suites.push(Suite::new(format!("simulator-{}", number + 1), move || sweep(number * SEEDS_PER_SWEEP)));
    }
    for &kind in FaultKind::value_variants() {
        suites.push(Suite::new(format!("fault-{}", name(kind)), move || fault(kind, binaries)));
    }
    suites
}

fn nextest(filter: &str) -> Nextest {
    Nextest::new(Tier::All).args(["--filterset", filter])
}

/// Builds the packages into `target/packages`, and runs the package tests with their binary.
fn packages(binaries: &Binaries) -> Result<Skips> {
    let binary = binaries.packaged()?;
    let arguments = [OsStr::new("package"), OsStr::new("--binary"), binary.as_os_str()];
    step::program(std::env::current_exe()?, arguments).run()?;
    test::package_checks::fetch();
    nextest(PACKAGE_TESTS).env("SHARDLOOM_BIN", binary).run()
}

/// Uses the test build, because a release build has fewer assertions.
fn sweep(first_seed: u32) -> Result<Skips> {
    let arguments = [format!("--first-seed={first_seed}"), format!("--seeds={SEEDS_PER_SWEEP}")];
    step::program(artefacts::profile_directory()?.join("simulator"), arguments).run()?;
    Ok(Skips::new())
}

fn fault(kind: FaultKind, binaries: &Binaries) -> Result<Skips> {
    if !kind.is_supported() {
        return Ok(vec!["the fault: it needs root or a missing tool".to_owned()]);
    }
    let arguments = ["faults", "--kind", &name(kind), "--runs", "1", "--faults", "10"];
    step::program(std::env::current_exe()?, arguments)
        .env("SHARDLOOM_BIN", binaries.dynamic()?)
        .env("SHARDLOOM_GUESTS", repository().join("target/guests"))
        .run()?;
    Ok(Skips::new())
}

/// Returns a value's name on the command line.
fn name(value: impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

fn excuse(mut results: Vec<SuiteResult>, tools: &[OptionalTool]) -> Report {
    for result in &mut results {
        if let Outcome::Incomplete(skips) = &result.outcome
            && tools.iter().any(|tool| name(*tool) == result.name)
        {
            result.outcome = Outcome::Excused(skips.clone());
        }
    }
    Report(results)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn excuse_covers_only_skips_of_its_tool() {
        let report = |name: &str, outcome| {
            excuse(vec![SuiteResult { name: name.to_owned(), seconds: 0, outcome }], &[OptionalTool::H2spec])
        };
        let skip = || Outcome::Incomplete(vec!["no such program".to_owned()]);
        assert!(!report("h2spec", skip()).has_skips());
        assert!(report("h2spec", skip()).to_string().contains("no such program"));
        assert!(report("autobahn", skip()).has_skips());
        assert!(report("h2spec", Outcome::Failed("wrong frame".to_owned())).ensure_no_failure().is_err());
    }
}
