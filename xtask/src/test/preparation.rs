//! Builds and fetches everything that the tests of a tier need.

use anyhow::Result;
use shardloom_harness::artefacts;

use super::{client_packages, names, nextest};
use crate::suite::{self, Report, Skips, Suite, Tier};
use crate::{cargo_tool, go_guest, guests, step, system_packages, wasm_target};

/// Returns the result and the duration of each step. The tests can run only if none has failed.
pub fn prepare(tier: Tier, install_packages: bool) -> Report {
    let tools = Suite::new("step: system tools", || install_system_tools(tier, install_packages));
    let mut report = Report(suite::run_all(&[tools], |_| Ok(())));
    // Downloads and the guests' builds often leave a core idle.
    let builds = vec![
        Suite::concurrent("step: workspace", || build_workspace(tier)),
        Suite::concurrent("step: guests", || build_guests(tier)),
        Suite::concurrent("step: test tools", || install_test_tools(tier)),
    ];
    let names = vec![Suite::new("step: test names", || names::check(tier).map(|()| Skips::new()))];
    for steps in [builds, names] {
        if report.ensure_no_failure().is_ok() {
            report.0.extend(suite::run_all(&steps, |_| Ok(())));
        }
    }
    report
}

fn install_system_tools(tier: Tier, install_packages: bool) -> Result<Skips> {
    wasm_target::ensure()?;
    if install_packages {
        system_packages::install(tier)?;
    }
    Ok(Skips::new())
}

fn build_workspace(tier: Tier) -> Result<Skips> {
    step::cargo(["test", "--no-run"].iter().chain(&nextest::cargo_arguments(tier))).run()?;
    artefacts::use_binary(artefacts::profile_directory()?.join("shardloom"));
    Ok(Skips::new())
}

fn build_guests(tier: Tier) -> Result<Skips> {
    guests::build_for(tier, &wasm_target::ensure()?)?;
    Ok(Skips::new())
}

fn install_test_tools(tier: Tier) -> Result<Skips> {
    cargo_tool::NEXTEST.ensure()?;
    if tier >= Tier::Ci {
        client_packages::install()?;
    }
    if tier == Tier::All {
        go_guest::fetch()?;
    }
    Ok(Skips::new())
}
