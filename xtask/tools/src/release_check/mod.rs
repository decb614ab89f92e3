//! `cargo xtask release-check`: runs everything that a release must pass.

mod binaries;

use std::ffi::OsStr;
use std::fs::{self, File};
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use shardloom_harness::artefacts;
use xtask::suite::passed::PassedSuites;
use xtask::suite::{self, Outcome, Report, Skips, Suite, SuiteResult, Tier};
use xtask::test::filters::{self, AUTOBAHN, H2SPEC, MANUAL, PACKAGES, PROXIES, UPGRADE};
use xtask::test::nextest::Nextest;
use xtask::wasm_target::repository;
use xtask::{step, test};

use self::binaries::Binaries;
use crate::faults::FaultKind;

/// The Rust tests that CI omits are split into this many suites, so that an interruption costs only minutes.
const RUST_PARTITIONS: usize = 4;
/// The seeds of the simulator are split for the same reason.
const SIMULATOR_SWEEPS: u32 = 2;
const SEEDS_PER_SWEEP: u32 = 250;

/// Run every test, the simulator, faults on real processes, an upgrade from the previous release, h2spec,
/// Autobahn and the package tests.
///
/// A suite is not repeated if it has passed with the same input files, here or in `cargo xtask test --ci`.
#[derive(Args)]
pub(crate) struct ReleaseCheck {
    /// Allow these tools to be missing. A tool that is present still runs.
    #[arg(long, value_name = "TOOL", value_delimiter = ',')]
    excuse: Vec<OptionalTool>,
    /// Install missing Debian packages, without starting their services. Requires root.
    #[arg(long)]
    install_packages: bool,
    /// A binary of the previous release [default: built from its commit, and cached]
    #[arg(long, value_name = "FILE")]
    previous_binary: Option<PathBuf>,
    /// Run only this suite, as named in the summary; may be repeated.
    #[arg(long, value_name = "NAME")]
    suite: Vec<String>,
    /// Discard the earlier results of the selected suites.
    #[arg(long)]
    restart: bool,
    /// Print which suites would run, and exit.
    #[arg(long, conflicts_with = "restart")]
    dry_run: bool,
}

/// A tool that some machines cannot install. Its name is also the name of its suite.
#[derive(Clone, Copy, ValueEnum)]
enum OptionalTool {
    H2spec,
    Autobahn,
}

impl ReleaseCheck {
    pub(crate) fn run(self) -> Result<()> {
        if let Some(path) = &self.previous_binary {
            binaries::check_previous(path)?;
        }
        let passed = PassedSuites::open_shared()?;
        let binaries = Binaries { passed: &passed, previous: self.previous_binary.as_deref() };
        let suites = suite::select(suites(&binaries), &self.suite)?;
        if self.dry_run {
            print_selection(suites, &passed);
            return Ok(());
        }
        let _lock = lock_checkout()?;
        if self.restart {
            suites.iter().try_for_each(|suite| passed.discard(&suite.name))?;
        }
        let (mut results, pending) = split_by_result(suites, &passed);
        eprintln!("{} suites have passed with these inputs, and {} will run", results.len(), pending.len());
        if !pending.is_empty() {
            test::prepare(Tier::All, self.install_packages).ensure_no_failure()?;
        }
        results.extend(suite::run_all(&pending, |result| passed.save(result)));

        let report = excuse(results, &self.excuse);
        print!("{report}");
        report.ensure_no_failure()?;
        ensure!(!report.has_skips(), "tests were skipped: see --install-packages and --excuse");
        passed.ensure_unchanged(&Vec::from_iter(report.0.iter().map(|result| result.name.as_str())))?;
        if self.suite.is_empty() {
            println!("the release check passed");
        } else {
            println!("the selected suites passed; run without --suite to complete the release check");
        }
        Ok(())
    }
}

fn work_directory() -> PathBuf {
    repository().join("target/release-check")
}

fn lock_checkout() -> Result<File> {
    fs::create_dir_all(work_directory())?;
    let lock = File::create(work_directory().join("lock"))?;
    lock.try_lock().context("another release check is running in this checkout")?;
    Ok(lock)
}

/// Returns the results of the suites that have passed, and the other suites.
fn split_by_result<'a>(suites: Vec<Suite<'a>>, passed: &PassedSuites) -> (Vec<SuiteResult>, Vec<Suite<'a>>) {
    let (mut results, mut pending) = (Vec::new(), Vec::new());
    for suite in suites {
        match passed.load(&suite.name) {
            Some(result) => results.push(result),
            None => pending.push(suite),
        }
    }
    (results, pending)
}

fn print_selection(suites: Vec<Suite>, passed: &PassedSuites) {
    let (results, pending) = split_by_result(suites, passed);
    for (status, name) in (results.iter().map(|result| ("passed", &result.name)))
        .chain(pending.iter().map(|suite| ("would run", &suite.name)))
    {
        println!("{status:<10} {}  {name}", passed.key(name));
    }
}

fn suites<'a>(binaries: &'a Binaries) -> Vec<Suite<'a>> {
    let mut suites = vec![
        Suite::new("check", || xtask::check::all().map(|()| Skips::new())),
        Suite::new("manual", test::manual::run),
        Suite::new("manual-proxies", || Nextest::filtered(PROXIES).run()),
        // CI's suite of this name includes these tests.
        Suite::new("rust", || Nextest::filtered(&format!("({}) - ({MANUAL})", filters::ci())).run()),
    ];
    for number in 1..=RUST_PARTITIONS {
        suites.push(Suite::new(format!("rust-{number}"), move || rust_partition(number)));
    }
    suites.extend(test::other_suites(Tier::All));
    let on_release = |filter| anyhow::Ok(Nextest::filtered(filter).env("SHARDLOOM_BIN", binaries.current()?));
    suites.extend([
        Suite::new("upgrade", move || {
            on_release(UPGRADE)?.env("SHARDLOOM_RELEASED_BIN", binaries.previous()?).run()
        }),
        Suite::new(name(OptionalTool::H2spec), move || on_release(H2SPEC)?.run()),
        Suite::new(name(OptionalTool::Autobahn), move || on_release(AUTOBAHN)?.run()),
        Suite::new("packages", || packages(binaries)),
    ]);
    for number in 0..SIMULATOR_SWEEPS {
        suites.push(Suite::new(format!("simulator-{}", number + 1), move || sweep(number * SEEDS_PER_SWEEP)));
    }
    for &kind in FaultKind::value_variants().iter().filter(|kind| !kind.is_simulated()) {
        suites.push(Suite::concurrent(format!("fault-{}", name(kind)), move || fault(kind, binaries)));
    }
    suites
}

/// Runs a part of the Rust tests that no other suite has.
fn rust_partition(number: usize) -> Result<Skips> {
    let others = [&filters::ci(), MANUAL, PROXIES, H2SPEC, AUTOBAHN, PACKAGES].join(" | ");
    let tests = Nextest::filtered(&format!("not ({others})"));
    tests.args([format!("--partition=hash:{number}/{RUST_PARTITIONS}")]).run()
}

/// Builds and tests the packages. They are not for publication, because their binary is not trained.
fn packages(binaries: &Binaries) -> Result<Skips> {
    let (binary, out) = (binaries.current()?, work_directory().join("packages"));
    let arguments =
        [OsStr::new("package"), "--binary".as_ref(), binary.as_ref(), "--out".as_ref(), out.as_ref()];
    step::program(std::env::current_exe()?, arguments).run()?;
    test::package_checks::fetch();
    Nextest::filtered(PACKAGES).env("SHARDLOOM_BIN", binary).run()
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
        .env("SHARDLOOM_BIN", binaries.current()?)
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
    use std::process::Command;

    use xtask::suite::inputs::{RULES, matches};
    use xtask::wasm_target::output;

    use super::*;

    /// Returns the names of all suites, and of those that run if `path` changes after a passed check.
    fn select_after_edit(path: &str) -> (Vec<String>, Vec<String>) {
        let (checkout, records) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let init =
            "git init && git -c user.name=test -c user.email= commit --no-gpg-sign --allow-empty -m first";
        output(Command::new("sh").current_dir(&checkout).args(["-c", init])).unwrap();
        let file = checkout.path().join(path);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(&file, "before").unwrap();
        let open = || PassedSuites::open(checkout.path(), records.path()).unwrap();
        let pending = |passed: &PassedSuites| {
            let binaries = Binaries { passed, previous: None };
            let (_, pending) = split_by_result(suites(&binaries), passed);
            Vec::from_iter(pending.into_iter().map(|suite| suite.name))
        };

        let passed = open();
        let all = pending(&passed);
        for name in &all {
            passed.save(&SuiteResult { name: name.clone(), seconds: 1, outcome: Outcome::Passed }).unwrap();
        }
        assert!(pending(&open()).is_empty());
        fs::write(&file, "after").unwrap();
        (all, pending(&open()))
    }

    #[test]
    fn edit_of_a_page_reruns_only_the_manual() {
        assert_eq!(select_after_edit("docs/guides/sql.md").1, ["manual"]);
        assert_eq!(select_after_edit("README.md").1, ["manual"]);
        assert_eq!(select_after_edit("docs/operations/proxies.md").1, ["manual", "manual-proxies"]);
    }

    #[test]
    fn edit_of_the_runtime_or_an_embedded_page_reruns_everything() {
        for path in ["runtime/node/src/lib.rs", "sdk/rust/README.md"] {
            let (all, pending) = select_after_edit(path);
            assert_eq!(pending, all, "{path}");
        }
    }

    #[test]
    fn input_rules_name_existing_paths_and_suites() {
        let (all, _) = select_after_edit("Cargo.toml");
        for rule in RULES {
            for pattern in rule.suites {
                assert!(all.iter().any(|suite| matches(pattern, suite)), "no suite matches {pattern}");
            }
            for pattern in rule.paths {
                assert!(
                    repository().join(pattern.trim_end_matches('*')).exists(),
                    "{pattern} does not exist"
                );
            }
        }
    }

    #[test]
    fn runs_no_fault_that_the_static_binary_would_ignore() {
        assert!(FaultKind::FailedSync.is_simulated() && FaultKind::ClockSteps.is_simulated());
    }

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
