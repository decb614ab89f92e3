//! `cargo xtask test`: builds the guests and the binary, and runs the test suites of a tier.

mod client_packages;
mod guarantees;
mod languages;
pub mod nextest;
pub mod package_checks;

use anyhow::{Result, ensure};
use clap::Args;
use shardloom_harness::artefacts;

use self::nextest::Nextest;
use crate::suite::{self, Report, Suite, Tier};
use crate::wasm_target::Toolchain;
use crate::{
    c_guest, conformance, go_guest, guests, parallel, python_guest, step, system_packages, wasm_target,
};

pub(crate) use self::languages::{SDK_MANIFESTS, SDK_TARGET};

/// Run the unit tests, the simulation, in-process clusters, and the main paths on real processes.
#[derive(Args)]
pub(crate) struct Test {
    /// Run only the Rust tests that start no cluster and no simulation.
    #[arg(long, group = "tier")]
    quick: bool,
    /// Also test each guarantee under faults, and the JavaScript and Python SDKs. A skip fails the run.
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
        let toolchain = wasm_target::ensure()?;
        let mut suites = vec![Suite::new("rust", || self.nextest(tier).run())];
        if !self.selects_rust_tests() {
            suites.extend(other_suites(tier, &toolchain));
        }
        let suites = suite::select(suites, &self.suite)?;
        prepare(tier, &toolchain, self.install_packages)?;
        if self.all {
            package_checks::fetch();
        }
        let report = Report(suite::run_all(&suites, |_| Ok(())));
        print!("{report}");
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

/// Builds and fetches everything that the tests of a tier need.
pub fn prepare(tier: Tier, toolchain: &Toolchain, install_packages: bool) -> Result<()> {
    if install_packages {
        system_packages::install(tier)?;
    }
    // Downloads and the guests' builds often leave a core idle.
    parallel::join(
        // Report a failure immediately, because `join` waits for the much longer workspace build.
        || prepare_guests(tier, toolchain).inspect_err(|error| eprintln!("xtask: {error:#}")),
        || step::cargo(["test", "--locked", "--workspace", "--no-run"]).run(),
    )?;
    artefacts::use_binary(artefacts::profile_directory()?.join("shardloom"));
    Ok(())
}

/// Builds the guests, and installs the client packages and language toolchains that the tests need.
fn prepare_guests(tier: Tier, toolchain: &Toolchain) -> Result<()> {
    guests::build_for(tier, toolchain)?;
    if tier >= Tier::Ci {
        client_packages::install()?;
    }
    if tier == Tier::All {
        go_guest::fetch()?;
    }
    Ok(())
}

/// Returns the suites of a tier that nextest does not run. Of the concurrent ones, the longest come first.
pub fn other_suites(tier: Tier, toolchain: &Toolchain) -> Vec<Suite<'_>> {
    let suites = [
        (Tier::Ci, Suite::concurrent("javascript-sdk", move || languages::javascript_sdk(tier))),
        (Tier::Ci, Suite::concurrent("python-sdk", move || python_guest::test(tier))),
        (Tier::All, Suite::concurrent("conformance", || conformance::build_and_test(toolchain))),
        (Tier::All, Suite::concurrent("go-sdk", go_guest::test)),
        (Tier::All, Suite::concurrent("rust-sdk", languages::rust_sdk)),
        (Tier::All, Suite::concurrent("examples", languages::examples)),
        (Tier::All, Suite::concurrent("c-sdk", c_guest::test)),
        (Tier::Ci, Suite::concurrent("clients", languages::clients)),
        (Tier::Default, Suite::concurrent("rust-docs", languages::rust_docs)),
        (Tier::Ci, Suite::concurrent("dashboard-types", languages::dashboard_types)),
        // A browser and three nodes fill two cores.
        (Tier::All, Suite::new("dashboard", languages::dashboard)),
        (Tier::All, Suite::new("npm-packages", languages::npm_packages)),
        (Tier::All, Suite::new("durable-objects", languages::durable_objects)),
    ];
    suites.into_iter().filter(|(first_tier, _)| *first_tier <= tier).map(|(_, suite)| suite).collect()
}
