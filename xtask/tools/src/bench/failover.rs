//! `cargo xtask bench failover`: how long shards are unavailable when their owner is killed or paused.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use serde_json::{Value, json};
use shardloom_harness::cluster::Cluster;
use shardloom_harness::http::HttpClient;
use shardloom_harness::http::call_path;
use shardloom_harness::{EpochChecker, until};

use super::probe::{self, KEYS};
use super::samples::Samples;
use super::{WORKLOAD, start_cluster};

/// The time to probe before and after the fault.
const BEFORE: Duration = Duration::from_secs(2);
const AFTER: Duration = Duration::from_secs(6);
/// How long an owner stays paused.
const PAUSE_DURATION: Duration = Duration::from_secs(10);
/// The time that the cluster may take to recover between runs.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// Kill or halt nodes under load, and measure how long keys go unanswered.
#[derive(Args)]
pub(crate) struct Failover {
    /// How often each case is run.
    #[arg(long, default_value_t = 9)]
    runs: usize,
    /// How many shards the cluster has.
    #[arg(long, default_value_t = 1024)]
    shards: u32,
    /// How many closed loops of calls run beside the probes.
    #[arg(long, default_value_t = 2)]
    load: usize,
    /// Only this case.
    #[arg(long)]
    case: Option<FailoverCase>,
    /// Print one JSON value.
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum FailoverCase {
    /// kill -9 of an owner that does not lead.
    Owner,
    /// kill -9 of the leader.
    Leader,
    /// An owner that does not lead is halted for ten seconds.
    Halt,
}

impl FailoverCase {
    fn name(self) -> &'static str {
        match self {
            Self::Owner => "owner killed",
            Self::Leader => "leader killed",
            Self::Halt => "owner halted",
        }
    }
}

/// The results of one case.
#[derive(Default)]
struct FailoverStats {
    victims: Samples,
    others: Samples,
    replies: usize,
}

impl Failover {
    pub(crate) fn run(self) -> Result<()> {
        let mut results = Vec::new();
        for case in [FailoverCase::Owner, FailoverCase::Leader, FailoverCase::Halt] {
            if self.case.is_some_and(|selected_case| selected_case != case) {
                continue;
            }
            let mut outcome = FailoverStats::default();
            for run in 1..=self.runs {
                // One cluster would quarantine the node that fails again and again.
                self.run_once(&mut start_cluster(self.shards)?, case, &mut outcome)
                    .with_context(|| format!("{}, run {run}", case.name()))?;
                eprintln!("{}: run {run} of {} done", case.name(), self.runs);
            }
            results.push((case, outcome));
        }
        if self.json {
            println!("{}", serde_json::to_string_pretty(&to_json(&results))?);
        } else {
            results.iter().for_each(|(case, outcome)| println!("{}", format_lines(*case, outcome)));
        }
        Ok(())
    }

    fn run_once(&self, cluster: &mut Cluster, case: FailoverCase, outcome: &mut FailoverStats) -> Result<()> {
        wait_until_healthy(cluster)?;
        let leader = cluster.leader()?;
        let victim = if case == FailoverCase::Leader { leader } else { (leader + 1) % cluster.size() };
        let id = cluster.id_of(victim)?;
        let survivor = (0..cluster.size()).find(|index| *index != victim).context("no survivor")?;
        let groups = probe::find_keys(cluster, survivor, &id)?;
        let keys = [groups.victims.as_slice(), &groups.others].concat();
        let survivors: Vec<String> = (0..cluster.size())
            .filter(|index| *index != victim)
            .map(|index| cluster.url(index, ""))
            .collect();

        let (times, mut probes) = probe::during(&keys, &survivors, self.load, || {
            thread::sleep(BEFORE);
            let started = Instant::now();
            let late = match case {
                FailoverCase::Owner | FailoverCase::Leader => {
                    cluster.kill(victim)?;
                    thread::sleep(AFTER);
                    EpochChecker::default()
                }
                FailoverCase::Halt => {
                    cluster.pause(victim)?;
                    thread::sleep(PAUSE_DURATION);
                    cluster.resume(victim)?;
                    probe_victim(&cluster.url(victim, ""), &groups.victims)?
                }
            };
            Ok((started, Instant::now(), late))
        })?;
        let (started, end, late) = times;
        probes.witness.merge(late)?;
        probes.witness.verify()?;
        outcome.replies += probes.witness.count();
        let victims = probes.longest_gap(0..KEYS, started, end);
        let others_gap = probes.longest_gap(KEYS..2 * KEYS, started, end);
        outcome.victims.add(victims);
        outcome.others.add(others_gap);
        eprintln!("{}: longest gap {victims:.3?}, of other shards {others_gap:.3?}", case.name());
        if victims >= AFTER || others_gap >= AFTER {
            eprintln!("{}", cluster.logs());
        }
        Ok(())
    }
}

/// Calls the victim directly as soon as it resumes, while it may still believe that its old epoch is current.
fn probe_victim(node: &str, keys: &[String]) -> Result<EpochChecker> {
    let (http, mut witness) = (HttpClient::new(), EpochChecker::default());
    let end = Instant::now() + AFTER;
    while Instant::now() < end {
        for key in keys {
            if let Ok(reply) = probe::send_probe(&http, node, &call_path(WORKLOAD, key, "get")) {
                witness.record(&reply)?;
            }
        }
    }
    Ok(witness)
}

/// Waits until all nodes are live, all shards are served, and every node owns enough shards to be a victim.
fn wait_until_healthy(cluster: &mut Cluster) -> Result<()> {
    cluster.wait_for_members(cluster.size(), RECOVERY_TIMEOUT)?;
    until("shards on every node", RECOVERY_TIMEOUT, || {
        let nodes = cluster.status(cluster.first_running()?)?.nodes;
        ensure!(nodes.iter().all(|node| node.shards_owned as usize >= 2 * KEYS), "{nodes:?}");
        Ok(())
    })?;
    // A planned move that is in flight when its node dies would distort the measurement.
    cluster.wait_until_settled(RECOVERY_TIMEOUT)
}

fn format_lines(case: FailoverCase, outcome: &FailoverStats) -> String {
    format!(
        "{}\n{}\n  {} replies, no contradiction among their epochs and owners\n",
        outcome.victims.format_line(&format!("{}: its shards' longest gap", case.name())),
        outcome.others.format_line(&format!("{}: other shards' longest gap", case.name())),
        outcome.replies
    )
}

fn to_json(results: &[(FailoverCase, FailoverStats)]) -> Value {
    let case = |(case, outcome): &(FailoverCase, FailoverStats)| {
        json!({ "case": case.name(), "victim": outcome.victims.to_json(), "others": outcome.others.to_json(),
                "replies": outcome.replies, "contradictions": 0 })
    };
    results.iter().map(case).collect()
}
