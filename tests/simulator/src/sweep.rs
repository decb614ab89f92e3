//! The command line: runs many seeds or replays one, and prints the results.

use std::fs;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use clap::{Parser, ValueEnum};
use parking_lot::Mutex;
use rustix::thread::{CpuSet, sched_getaffinity};
use shardloom_harness::artefacts;
use shardloom_harness::clients::run_clients;

use crate::plan::{FaultKind, Mutation, Plan, RunOptions, Scenario, name};
use crate::report::{FAULT_SOURCE, FaultCounts, Report, ReshardCounts};
use crate::sandbox::Sandbox;
use crate::scenarios;

/// The lines of the merged log that a failure prints. The whole log is saved.
const LOG_LINES: usize = 40;
/// From this many seeds, each kind of fault must have had an effect. Fewer seeds can miss one by chance.
const EFFECT_SEEDS_MIN: u64 = 100;

/// Run real nodes and the CLI under seeded faults, on a virtual clock.
#[derive(Parser)]
#[command(name = "cargo xtask simulator", bin_name = "cargo xtask simulator")]
pub(crate) struct Sweep {
    /// Run only this seed, and save its merged log.
    #[arg(long, conflicts_with_all = ["seeds", "first_seed"])]
    seed: Option<u32>,
    /// The number of seeds to run.
    #[arg(long, value_name = "COUNT", default_value_t = 100)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    seeds: u32,
    /// The seed with which the sweep starts.
    #[arg(long, value_name = "SEED", default_value_t = 0)]
    first_seed: u32,
    /// Run only these scenarios. Consecutive seeds rotate through them.
    #[arg(long = "scenario", value_name = "NAMES", value_delimiter = ',')]
    scenarios: Vec<Scenario>,
    #[command(flatten)]
    options: RunOptions,
    /// Run each seed twice, and fail if the runs differ.
    #[arg(long, conflicts_with = "mutation")]
    twice: bool,
    /// Continue after a seed has failed.
    #[arg(long)]
    keep_going: bool,
    /// The number of concurrent runs. The default is one per CPU.
    #[arg(long, value_name = "COUNT")]
    jobs: Option<NonZeroUsize>,
    /// The binary to test. The default is a build with the test profile.
    #[arg(long, value_name = "FILE", env = "SHARDLOOM_BIN")]
    binary: Option<PathBuf>,
}

#[derive(Default)]
struct Totals {
    runs: u64,
    simulated_seconds: u64,
    faults: FaultCounts,
    reshards: ReshardCounts,
    failed_seeds: Vec<u64>,
}

impl Sweep {
    pub(crate) fn run(mut self) -> Result<()> {
        let expects_all_kinds = self.scenarios.is_empty() && self.options.faults.is_empty();
        self.select_scenarios()?;
        Sandbox::probe().context(
            "this machine cannot run the simulator, which needs util-linux, and root or user namespaces",
        )?;
        let test_build = artefacts::profile_directory()?.join("shardloom");
        let sandbox = Sandbox::new(self.binary.as_ref().unwrap_or(&test_build))?;
        let allowed_cpus = sched_getaffinity(None)?;
        let cpus = Vec::from_iter((0..CpuSet::MAX_CPU).filter(|cpu| allowed_cpus.is_set(*cpu)));
        let (first, count) = self.seed.map_or((self.first_seed, self.seeds), |seed| (seed, 1));
        let seeds = Mutex::new((u64::from(first)..).take(count as usize));
        let totals = Mutex::new(Totals::default());
        let started = Instant::now();
        let next_seed =
            || seeds.lock().next().filter(|_| self.keep_going || totals.lock().failed_seeds.is_empty());
        let jobs = self.jobs.map_or(cpus.len(), usize::from).min(count as usize);
        // Concurrent commands with few jobs should not all use the first CPU.
        let first_cpu = rustix::thread::sched_getcpu();
        run_clients(cpus.iter().cycle().skip(first_cpu).take(jobs), |cpu| {
            while let Some(plan) = next_seed().map(|seed| self.plan(seed)) {
                let (report, log) = self.run_seed(&sandbox, &plan, *cpu)?;
                if report.violation.is_some() && plan.options.mutation.is_some() {
                    self.check_without_mutation(&sandbox, &plan, *cpu)?;
                }
                let mut totals = totals.lock();
                self.print_run(&plan, &report, &log)?;
                totals.add(plan.seed, &report);
            }
            Ok(())
        })?;
        let totals = totals.into_inner();
        totals.print(started);
        if let Some(mutation) = self.options.mutation {
            return totals.check_found(mutation);
        }
        ensure!(totals.failed_seeds.is_empty(), "failed seeds: {:?}", totals.failed_seeds);
        if self.twice {
            println!("Each seed ran twice, with equal hashes.");
        }
        totals.check_effects(expects_all_kinds)
    }

    /// Ensures that no run passes without the requested faults.
    fn select_scenarios(&mut self) -> Result<()> {
        let unsupported =
            |scenario| self.options.faults.iter().find(|kind| !scenarios::injects(scenario, **kind));
        if self.scenarios.is_empty() {
            self.scenarios.extend(
                Scenario::value_variants().iter().filter(|scenario| unsupported(**scenario).is_none()),
            );
        }
        for scenario in &self.scenarios {
            if let Some(kind) = unsupported(*scenario) {
                bail!("the scenario {} does not support --fault {}", name(scenario), name(kind));
            }
        }
        Ok(())
    }

    fn plan(&self, seed: u64) -> Plan {
        Plan {
            seed,
            scenario: self.scenarios[seed as usize % self.scenarios.len()],
            options: self.options.clone(),
        }
    }

    fn run_seed(&self, sandbox: &Sandbox, plan: &Plan, cpu: usize) -> Result<(Report, String)> {
        let (mut report, log) = sandbox.run(plan, cpu)?;
        // A failed assertion is closer to the cause than any checker, and a node can survive it.
        let panic = Vec::from_iter(log.lines().skip_while(|line| !line.contains("panicked at")).take(2));
        if !panic.is_empty() {
            report.violation = Some(panic.join("\n"));
        }
        if self.twice && report.violation.is_none() {
            let (replay, replay_log) = sandbox.run(plan, cpu)?;
            if replay.hashes != report.hashes {
                let lines = log.lines().zip(replay_log.lines()).find(|(first, second)| first != second);
                report.violation =
                    Some(format!("the replay differs, with {} and {lines:#?}", hashes(&replay)));
            }
        }
        Ok((report, log))
    }

    /// Fails unless a failed seed passes without its mutation. Otherwise any bug would count as a find.
    fn check_without_mutation(&self, sandbox: &Sandbox, plan: &Plan, cpu: usize) -> Result<()> {
        let plan = Plan { options: RunOptions { mutation: None, ..plan.options.clone() }, ..plan.clone() };
        let (report, log) = self.run_seed(sandbox, &plan, cpu)?;
        if report.violation.is_some() {
            self.print_run(&plan, &report, &log)?;
            bail!("seed {} also fails without the mutation", plan.seed);
        }
        Ok(())
    }

    fn print_run(&self, plan: &Plan, report: &Report, log: &str) -> Result<()> {
        let verdict = if report.violation.is_some() { "FAILED" } else { "passed" };
        let seed = plan.seed;
        let scenario = name(&plan.scenario);
        let seconds = report.simulated_seconds;
        println!(
            "seed {seed:<5} {verdict}  {scenario:10} {seconds:3} s {:7} switches  {}",
            report.switches,
            hashes(report)
        );
        if let Some(violation) = &report.violation {
            let lines = Vec::from_iter(log.lines());
            println!(
                "\nThe end of the merged log:\n{}",
                lines[lines.len().saturating_sub(LOG_LINES)..].join("\n")
            );
            println!("\nFaults:");
            for line in lines.iter().filter(|line| line.split_whitespace().nth(1) == Some(FAULT_SOURCE)) {
                println!("{line}");
            }
            println!("\nPromise:   {}\nViolation: {violation}", plan.scenario.promise());
            let binary = self.binary.as_ref().map(|path| format!(" --binary '{}'", path.display()));
            println!("Replay:    cargo xtask simulator {plan}{}", binary.unwrap_or_default());
        }
        if report.violation.is_some() || self.seed.is_some() {
            let directory = artefacts::workspace().join("target/simulator");
            let path = directory.join(format!("{scenario}-{seed}.log"));
            fs::create_dir_all(directory)
                .and_then(|()| fs::write(&path, log))
                .with_context(|| format!("cannot write {}", path.display()))?;
            println!("Log:       {}\n", path.display());
        }
        Ok(())
    }
}

fn hashes(report: &Report) -> String {
    Vec::from_iter(report.hashes.iter().map(|(name, hash)| format!("{name} {:08x}", *hash as u32))).join(" ")
}

impl Totals {
    fn add(&mut self, seed: u64, report: &Report) {
        self.runs += 1;
        self.simulated_seconds += report.simulated_seconds;
        self.reshards.completed += report.reshards.completed;
        self.reshards.aborted += report.reshards.aborted;
        self.failed_seeds.extend(report.violation.as_ref().map(|_| seed));
        for (kind, count) in &report.faults {
            let total = self.faults.entry(*kind).or_default();
            total.injections += count.injections;
            total.effects += count.effects;
        }
    }

    fn print(&self, started: Instant) {
        for (kind, count) in &self.faults {
            println!(
                "{:12} {:5} injected {:9} effects ({:?})",
                name(kind),
                count.injections,
                count.effects,
                kind.effect()
            );
        }
        println!(
            "{} reshards completed, and {} were aborted",
            self.reshards.completed, self.reshards.aborted
        );
        let (passed, seconds) = (self.runs - self.failed_seeds.len() as u64, started.elapsed().as_secs());
        println!(
            "{passed} of {} seeds passed: {} simulated seconds in {seconds} s",
            self.runs, self.simulated_seconds
        );
    }

    fn check_found(&self, mutation: Mutation) -> Result<()> {
        let mutation = name(&mutation);
        ensure!(
            !self.failed_seeds.is_empty(),
            "no seed found the mutation {mutation}: run more seeds, and use a test build unless it is a sync"
        );
        println!("Seeds {:?} found the mutation {mutation}, and pass without it.", self.failed_seeds);
        Ok(())
    }

    /// Fails if a long sweep has injected a kind of fault without effect, or has missed one unexpectedly.
    fn check_effects(&self, expects_all_kinds: bool) -> Result<()> {
        for kind in FaultKind::value_variants().iter().filter(|_| self.runs >= EFFECT_SEEDS_MIN) {
            let is_proven = self.faults.get(kind).map_or(!expects_all_kinds, |count| count.effects > 0);
            ensure!(is_proven, "the fault {} had no effect in {} seeds", name(kind), self.runs);
        }
        if expects_all_kinds && self.runs >= EFFECT_SEEDS_MIN {
            let ReshardCounts { completed, aborted } = self.reshards;
            ensure!(
                completed > 0 && aborted > 0,
                "{completed} reshards completed, and {aborted} were aborted"
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::FaultCount;

    #[test]
    fn fault_without_effect_fails_the_sweep() {
        let totals = |effects| {
            let faults = [(FaultKind::Loss, FaultCount { injections: 9, effects })].into();
            Totals { runs: EFFECT_SEEDS_MIN, faults, ..Totals::default() }
        };
        assert!(totals(1).check_effects(false).is_ok());
        assert!(totals(0).check_effects(false).is_err());
        assert!(totals(1).check_effects(true).is_err(), "the other kinds were never injected");
    }
}
