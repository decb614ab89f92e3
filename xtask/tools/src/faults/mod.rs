//! `cargo xtask faults`: injects faults repeatedly under load. No acknowledged write may be lost or executed
//! twice, and no read may be stale. If only one node fails, calls through the other nodes may be delayed but
//! must not fail.
//!
//! - [`kinds`]: the kinds of fault, with a function for each.
//! - [`environment`]: the faults that are not signals.
//! - [`run`]: one fault under load, and the checks afterwards.
//! - [`operator`]: a simulated operator that drains nodes, deploys and runs weighers during the faults.
//! - [`members`]: restarts a node with different flags, or removes it and joins it again.
//! - [`terminal`]: simulated CLI users that run and interrupt commands. [`admin_load`] runs them together
//!   with the operator.
//! - [`sequence`]: many random faults, under the load of [`bank`] or [`classes`].
//! - [`sql`]: the SQL load, which runs during every kind of fault.
//! - [`prove`]: shows that a build with a broken guarantee is detected.
//! - [`report`]: the printed results.

mod admin_load;
mod bank;
mod classes;
mod environment;
mod kinds;
mod members;
mod operator;
mod prove;
mod report;
mod run;
mod sequence;
mod sql;
mod terminal;

use std::hash::{BuildHasher, Hasher, RandomState};

use anyhow::Result;
use clap::{Args, ValueEnum};
use serde_json::Value;
use shardloom_harness::cluster::Cluster;
use shardloom_harness::{ClusterOptions, artefacts};
use xtask::{guests, step, wasm_target};

pub(crate) use kinds::FaultKind;
use prove::BrokenGuarantee;
use report::FaultReport;
use run::FaultRun;

/// Hurt a cluster under load, and hold every answer against what it must be.
#[derive(Args)]
pub(crate) struct Faults {
    /// Only these kinds; left out, all.
    #[arg(long)]
    kind: Vec<FaultKind>,
    /// How often each kind is run.
    #[arg(long, default_value_t = 9)]
    runs: usize,
    /// How many clients each of the two loads has, at most 8: counters of each client's own, and objects that
    /// all share. Half of the calls write.
    #[arg(long, default_value_t = 8)]
    clients: usize,
    /// How many shards the cluster has.
    #[arg(long, default_value_t = 256)]
    shards: u32,
    /// The number of faults for the kinds `bank` and `classes`.
    #[arg(long, default_value_t = 50)]
    faults: usize,
    /// Decides what is called, and which node is hurt; left out, by chance. It is printed.
    #[arg(long)]
    seed: Option<u64>,
    /// Meanwhile drain nodes, deploy versions and canaries, promote and roll back, run weighers and carry out
    /// plans, at random; and run commands of every kind at two terminals, some of them interrupted.
    #[arg(long)]
    operate: bool,
    /// Start each run on the previous release, and upgrade the nodes during the fault. SHARDLOOM_RELEASED_BIN
    /// names its binary.
    #[arg(long)]
    upgrade: bool,
    /// Show that a build with this promise broken is caught, in place of everything else. SHARDLOOM_BIN may
    /// name such a build.
    #[arg(long)]
    prove: Option<BrokenGuarantee>,
    /// Print one JSON value.
    #[arg(long)]
    json: bool,
}

impl Faults {
    pub(crate) fn run(self) -> Result<()> {
        if std::env::var_os("SHARDLOOM_GUESTS").is_none() {
            guests::build_rust(&wasm_target::ensure()?)?;
        }
        let seed = self.seed.unwrap_or_else(|| RandomState::new().build_hasher().finish() >> 32);
        eprintln!("seed {seed}");
        if let Some(broken) = self.prove {
            return prove::prove(&self, broken, seed);
        }
        if std::env::var_os("SHARDLOOM_BIN").is_none() {
            artefacts::use_binary(step::build_release()?);
        }
        let kinds =
            if self.kind.is_empty() { FaultKind::value_variants().to_vec() } else { self.kind.clone() };
        let mut outcomes = Vec::new();
        for kind in kinds {
            if !kind.is_supported() {
                continue;
            }
            if self.upgrade && matches!(kind, FaultKind::Bank | FaultKind::Classes) {
                eprintln!(
                    "{kind:?} is left out: its nodes go through many faults, and can be replaced in the first alone"
                );
                continue;
            }
            outcomes.push(match kind {
                FaultKind::Bank => self.run_sequence(kind, seed, |cluster| {
                    bank::run(cluster, self.faults, self.clients, seed)
                })?,
                FaultKind::Classes => {
                    self.run_sequence(kind, seed, |cluster| classes::run(cluster, self.faults, seed))?
                }
                kind => self.repeat(kind, seed)?,
            });
        }
        if self.json {
            let values: Vec<Value> = outcomes.iter().map(FaultReport::to_json).collect();
            println!("{}", serde_json::to_string_pretty(&values)?);
        } else {
            outcomes.iter().for_each(|outcome| println!("{}", outcome.format_line()));
        }
        Ok(())
    }

    /// Starts a cluster that supports this kind of fault.
    fn cluster(&self, kind: FaultKind, nodes: usize) -> Result<Cluster> {
        let binary = self.upgrade.then(artefacts::released_binary).transpose()?;
        let mut options = ClusterOptions { shards: self.shards, binary, ..ClusterOptions::new(nodes)? };
        if kind == FaultKind::Classes {
            options.flags.extend(classes::NODE_FLAGS.map(str::to_owned));
        }
        let cluster = Cluster::start_with(match kind.fault() {
            Some(fault) => fault.configure(options)?,
            None => options,
        })?;
        // A cluster of 0.2.0 reaches its format level a few seconds after startup.
        cluster.wait_for_format_level()?;
        run::disable_flap_protection(&cluster)?;
        Ok(cluster)
    }

    /// Returns the cluster size. An operator needs a spare node: a drained node and a faulty one make two,
    /// and a cluster of three tolerates only one.
    fn nodes(&self) -> usize {
        kinds::NODES + usize::from(self.operate)
    }

    /// Runs a kind that consists of a long sequence of faults.
    fn run_sequence(
        &self,
        kind: FaultKind,
        seed: u64,
        run: impl FnOnce(&mut Cluster) -> Result<FaultReport>,
    ) -> Result<FaultReport> {
        let mut cluster = self.cluster(kind, sequence::NODES)?;
        let (mut report, sql_stats) = sql::run_during(&mut cluster, seed, run).map_err(|error| {
            eprintln!("{}", cluster.logs());
            error.context(format!("{kind:?}, seed {seed}"))
        })?;
        report.runs = 1;
        report.sql_stats = Some(sql_stats);
        Ok(report)
    }

    /// Performs all runs of one kind. They share a cluster, unless each starts on the previous release.
    fn repeat(&self, kind: FaultKind, seed: u64) -> Result<FaultReport> {
        let mut cluster = self.cluster(kind, self.nodes())?;
        run::deploy(&cluster)?;
        let prepare_links = |cluster: &mut Cluster| {
            (kind == FaultKind::Delay).then(|| run::prepare_delay(cluster)).transpose()
        };
        let mut links = prepare_links(&mut cluster)?;
        let mut outcome = FaultReport::new(kind);
        for number in 1..=self.runs {
            let seed = seed + number as u64;
            if self.upgrade && number > 1 {
                cluster = self.cluster(kind, self.nodes())?;
                run::deploy(&cluster)?;
                links = prepare_links(&mut cluster)?;
            }
            let run = FaultRun {
                kind,
                number,
                clients: self.clients,
                seed,
                with_operator: self.operate,
                with_upgrade: self.upgrade,
                links: links.as_ref(),
            };
            let describe = || format!("{kind:?}, run {number}, seed {}", run.seed);
            let results = sql::run_during(&mut cluster, seed, |cluster| run.execute(cluster));
            let check_result = results.and_then(|(results, sql_stats)| {
                outcome.sql_stats.get_or_insert_default().merge(sql_stats);
                eprintln!("{}: {}", describe(), results.format_line());
                results.check(kind.may_fail() || self.upgrade)?;
                Ok(results)
            });
            match check_result {
                Ok(results) => outcome.add(&results),
                Err(error) => {
                    eprintln!("{}", cluster.logs());
                    return Err(error.context(describe()));
                }
            }
        }
        Ok(outcome)
    }
}
