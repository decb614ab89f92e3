//! Shows that the fault tests are effective: a build with one broken guarantee must be detected.

use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use clap::ValueEnum;
use shardloom_harness::{artefacts, power};
use xtask::step;

use super::Faults;
use super::kinds::{self, FaultKind, wait_until_healthy};
use super::run::{self, FaultRun};

/// The marker that a broken build logs at startup.
const BROKEN_MARKER: &str = "BROKEN ON PURPOSE";

/// A promise that a build can be made without; `SHARDLOOM_BREAK` in the compiler's environment names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum BrokenGuarantee {
    /// No check of lease and epoch before a call starts, nor before it is answered: a halted owner goes on
    /// under its old epoch.
    EpochCheck,
    /// No fdatasync before a write is acknowledged: what a power cut takes is lost.
    Fdatasync,
}

impl BrokenGuarantee {
    fn name(self) -> &'static str {
        match self {
            BrokenGuarantee::EpochCheck => "epoch-check",
            BrokenGuarantee::Fdatasync => "fdatasync",
        }
    }

    /// Returns the kind of fault that exposes the defect.
    fn kind(self) -> FaultKind {
        match self {
            BrokenGuarantee::EpochCheck => FaultKind::HaltOwner,
            BrokenGuarantee::Fdatasync => FaultKind::PowerCut,
        }
    }
}

/// Repeats the fault that should expose the defect until the histories show a violation.
pub(super) fn prove(faults: &Faults, broken: BrokenGuarantee, seed: u64) -> Result<()> {
    if std::env::var_os("SHARDLOOM_BIN").is_none() {
        artefacts::use_binary(build(broken)?);
    }
    let mut cluster = faults.cluster(broken.kind(), kinds::NODES)?;
    let log = std::fs::read_to_string(cluster.node(0).log_path())?;
    ensure!(
        log.contains(BROKEN_MARKER),
        "this is an ordinary build: its log does not contain {BROKEN_MARKER:?}"
    );
    run::deploy(&cluster)?;
    if broken == BrokenGuarantee::Fdatasync {
        // Otherwise the power cut would destroy the cluster's own agreed state before an acknowledged write
        // could be found missing.
        wait_until_healthy(&mut cluster)?;
        power::sync_all(&cluster)?;
    }
    for number in 1..=faults.runs {
        let run = FaultRun {
            kind: broken.kind(),
            number,
            clients: faults.clients,
            seed: seed + number as u64,
            with_operator: false,
            with_upgrade: false,
            links: None,
        };
        let results =
            run.execute(&mut cluster).with_context(|| format!("run {number}, seed {}", run.seed))?;
        eprintln!("run {number}, seed {}: {}", run.seed, results.format_line());
        if let Err(violation) =
            results.record.verify_linearizable().and_then(|()| results.counters.verify_safety())
        {
            println!("{} is caught in run {number}, seed {}: {violation:#}", broken.name(), run.seed);
            return Ok(());
        }
    }
    bail!("{} runs of a build without {} were not caught", faults.runs, broken.name())
}

/// Builds the broken binary in a separate target directory, so that it never replaces a normal build.
fn build(broken: BrokenGuarantee) -> Result<PathBuf> {
    let profile = artefacts::profile_directory()?;
    let target = profile.parent().context("this program is not in a target directory")?;
    let target = target.join(format!("broken-{}", broken.name()));
    let directory = target.display().to_string();
    let arguments = ["build", "--locked", "--release", "--package", "shardloom", "--target-dir", &directory];
    step::cargo(arguments).env("SHARDLOOM_BREAK", broken.name()).run()?;
    Ok(target.join("release").join("shardloom"))
}
