//! `cargo xtask test`: builds the guests and the binary, and runs the test suites of a tier.

mod client_packages;
pub mod filters;
mod guarantees;
mod languages;
pub mod manual;
mod names;
pub mod nextest;
pub mod package_checks;
mod preparation;

use std::time::Instant;

use anyhow::{Result, ensure};
use clap::Args;

use self::nextest::Nextest;
use crate::suite::passed::PassedSuites;
use crate::suite::{self, Skips, Suite, SuiteResult, Tier};
use crate::{c_guest, conformance, go_guest, python_guest, wasm_target};

pub use self::preparation::prepare;

pub(crate) use self::languages::{SDK_MANIFESTS, SDK_TARGET};

/// Run the unit tests, the simulation, in-process clusters, and the main paths on real processes.
#[derive(Args)]
pub(crate) struct Test {
    /// Run only the Rust tests that start no cluster and no simulation.
    #[arg(long, group = "tier")]
    quick: bool,
    /// Also test each guarantee under faults, and the JavaScript and Python SDKs. A skip fails the run.
    /// The release check accepts the suites that pass.
    #[arg(long, group = "tier", conflicts_with_all = ["package", "arguments"])]
    ci: bool,
    /// Run every test.
    #[arg(long, group = "tier")]
    all: bool,
    /// Install missing Debian packages, without starting their services. Requires root.
    #[arg(long)]
    install_packages: bool,
    /// Run only this suite, as named in the summary; may be repeated.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["package", "arguments"])]
    suite: Vec<String>,
    /// Run only the Rust tests of this package; may be repeated.
    #[arg(short, long, value_name = "NAME")]
    package: Vec<String>,
    /// Arguments for `cargo nextest run`, such as part of a test's name. Only the matching Rust tests run.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

impl Test {
    pub(crate) fn run(self) -> Result<()> {
        let tier = self.tier();
        let started = Instant::now();
        let mut suites = vec![Suite::new("rust", || self.nextest(tier).run())];
        if !self.selects_rust_tests() {
            suites.extend(other_suites(tier));
        }
        let suites = suite::select(suites, &self.suite)?;
        let passed = self.ci.then(PassedSuites::open_shared).transpose()?;
        let record = |result: &SuiteResult| {
            if let Some(Err(error)) = passed.as_ref().map(|passed| passed.save(result)) {
                eprintln!("the result of {} is not recorded: {error:#}", result.name);
            }
            Ok(())
        };
        let mut report = prepare(tier, self.install_packages);
        if report.ensure_no_failure().is_ok() {
            if self.all {
                report.0.extend(suite::run_all(&[fetch_package_tools()], |_| Ok(())));
            }
            report.0.extend(suite::run_all(&suites, record));
        }
        println!("{report}{:<10} {:>5} s", "total", started.elapsed().as_secs());
        report.ensure_no_failure()?;
        ensure!(tier != Tier::Ci || !report.has_skips(), "with --ci, no test may be skipped");
        Ok(())
    }

    fn selects_rust_tests(&self) -> bool {
        !self.package.is_empty() || !self.arguments.is_empty()
    }

    fn tier(&self) -> Tier {
        if self.quick {
            Tier::Quick
        } else if self.ci {
            Tier::Ci
        } else if self.all || self.selects_rust_tests() || !self.suite.is_empty() {
            Tier::All
        } else {
            Tier::Default
        }
    }

    fn nextest(&self, tier: Tier) -> Nextest {
        // Cargo's own `--package` would select other features, and compile the dependencies again.
        let filters = self.package.iter().map(|name| format!("--filterset=package({name})"));
        Nextest::new(tier).args(filters).args(&self.arguments)
    }
}

fn fetch_package_tools() -> Suite<'static> {
    Suite::new("step: package tools", || {
        package_checks::fetch();
        Ok(Skips::new())
    })
}

/// Returns the suites of a tier that nextest does not run. Of the concurrent ones, the longest come first.
///
/// A suite has the same tests in every tier, so that the release check can accept CI's result.
pub fn other_suites(tier: Tier) -> Vec<Suite<'static>> {
    let suites = [
        (Tier::Ci, Suite::concurrent("javascript-sdk", || languages::javascript_sdk(Tier::Ci))),
        (Tier::Ci, Suite::concurrent("python-sdk", || python_guest::test(Tier::Ci))),
        (Tier::All, Suite::concurrent("javascript-sdk-slow", || languages::javascript_sdk(Tier::All))),
        (Tier::All, Suite::concurrent("python-sdk-slow", || python_guest::test(Tier::All))),
        (
            Tier::All,
            Suite::concurrent("conformance", || conformance::build_and_test(&wasm_target::ensure()?)),
        ),
        (Tier::All, Suite::concurrent("go-sdk", go_guest::test)),
        (Tier::All, Suite::concurrent("rust-sdk", languages::rust_sdk)),
        (Tier::All, Suite::concurrent("examples", languages::examples)),
        (Tier::All, Suite::concurrent("c-sdk", c_guest::test)),
        (Tier::Ci, Suite::concurrent("clients", languages::clients)),
        (Tier::Ci, Suite::concurrent("rust-docs", languages::rust_docs)),
        (Tier::Ci, Suite::concurrent("dashboard-types", languages::dashboard_types)),
        // A browser and three nodes fill two cores.
        (Tier::All, Suite::new("dashboard", languages::dashboard)),
        (Tier::All, Suite::new("npm-packages", languages::npm_packages)),
        (Tier::All, Suite::new("durable-objects", languages::durable_objects)),
    ];
    suites.into_iter().filter(|(first_tier, _)| *first_tier <= tier).map(|(_, suite)| suite).collect()
}
