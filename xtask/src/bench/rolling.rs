//! `cargo xtask bench rolling`: a rolling restart of all nodes under load.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use clap::Args;
use serde_json::json;
use shardloom_harness::clients::run_clients_during;
use shardloom_harness::cluster::Cluster;
use shardloom_harness::http::call_path;
use shardloom_harness::{EpochChecker, HttpClient};

use super::samples::Samples;
use super::{WORKLOAD, start_cluster};

/// The number of keys that are called continuously.
const KEYS: usize = 64;
/// The interval between calls to a key.
const CALL_INTERVAL: Duration = Duration::from_millis(20);
/// The time that a node may take to restart.
const RESTART_TIMEOUT: Duration = Duration::from_secs(60);
/// The time that calls continue after each restart, to catch late effects.
const AFTER: Duration = Duration::from_secs(2);

/// Restart every node by SIGTERM under load; count failed calls and measure the longest pause.
#[derive(Args)]
pub(crate) struct RollingBench {
    /// How often the whole cluster is rolled.
    #[arg(long, default_value_t = 3)]
    runs: usize,
    /// How many shards the cluster has.
    #[arg(long, default_value_t = 1024)]
    shards: u32,
    /// Print one JSON value.
    #[arg(long)]
    json: bool,
}

/// One restart of one node.
struct Restart {
    was_leader: bool,
    started: Instant,
    end: Instant,
}

/// The observations of one client.
struct ClientLog {
    reply_times: Vec<Instant>,
    failures: Vec<String>,
    witness: EpochChecker,
}

impl RollingBench {
    pub(crate) fn run(self) -> Result<()> {
        let mut cluster = start_cluster(self.shards)?;
        let nodes = cluster.urls();
        let (restarts, clients) = run_clients_during(
            0..KEYS,
            |number, done| run_client(&nodes, number, done),
            || {
                let mut restarts = Vec::new();
                for _ in 0..self.runs {
                    restarts.extend(roll(&mut cluster)?);
                }
                Ok(restarts)
            },
        )?;
        self.report(&restarts, clients)
    }

    fn report(&self, restarts: &[Restart], clients: Vec<ClientLog>) -> Result<()> {
        let (mut leader_samples, mut follower_samples) = (Samples::default(), Samples::default());
        for restart in restarts {
            let longest = clients
                .iter()
                .map(|client| longest_pause(&client.reply_times, restart))
                .max()
                .unwrap_or_default();
            if restart.was_leader { leader_samples.add(longest) } else { follower_samples.add(longest) }
        }
        let calls: usize = clients.iter().map(|client| client.reply_times.len()).sum();
        let failures: Vec<String> = clients.iter().flat_map(|client| client.failures.clone()).collect();
        let mut witness = EpochChecker::default();
        clients.into_iter().try_for_each(|client| witness.merge(client.witness))?;
        witness.verify()?;
        if self.json {
            let value = json!({ "calls": calls, "failed": failures.len(), "contradictions": 0,
                "leader": leader_samples.to_json(), "other": follower_samples.to_json() });
            println!("{}", serde_json::to_string_pretty(&value)?);
        } else {
            println!("{}", follower_samples.format_line("longest pause of a key, node that did not lead"));
            println!("{}", leader_samples.format_line("longest pause of a key, leader"));
            println!("{calls} calls, {} failed; no contradiction among epochs and owners", failures.len());
        }
        match failures.first() {
            Some(first) => bail!("{} calls failed, the first: {first}", failures.len()),
            None => Ok(()),
        }
    }
}

/// Restarts each node, one after another.
fn roll(cluster: &mut Cluster) -> Result<Vec<Restart>> {
    let mut restarts = Vec::new();
    for index in 0..cluster.size() {
        let was_leader = cluster.leader()? == index;
        let started = Instant::now();
        cluster.terminate(index)?;
        cluster.restart(index)?;
        cluster.wait_for_members(cluster.size(), RESTART_TIMEOUT)?;
        cluster.wait_until_served(RESTART_TIMEOUT)?;
        thread::sleep(AFTER);
        restarts.push(Restart { was_leader, started, end: Instant::now() });
        eprintln!("node {} of {} is back", index + 1, cluster.size());
    }
    Ok(restarts)
}

/// Calls one key continuously. A call that fails on one node is retried on the next.
fn run_client(nodes: &[String], number: usize, stop: &AtomicBool) -> Result<ClientLog> {
    let http = HttpClient::new();
    let path = call_path(WORKLOAD, &format!("roll-{number}"), "get");
    let mut log =
        ClientLog { reply_times: Vec::new(), failures: Vec::new(), witness: EpochChecker::default() };
    let mut sequence = number;
    let mut due = Instant::now();
    while !stop.load(Ordering::Relaxed) {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        due = (due + CALL_INTERVAL).max(Instant::now());
        sequence += 1;
        let mut errors = Vec::new();
        for next in 0..nodes.len() {
            let node = &nodes[(sequence + next) % nodes.len()];
            match http.request("POST", format!("{node}{path}")).send() {
                Ok(reply) if reply.status == 200 => {
                    log.witness.record(&reply)?;
                    log.reply_times.push(reply.received);
                    errors.clear();
                    break;
                }
                Ok(reply) => errors.push(format!("{node}: {} {}", reply.status, reply.text())),
                Err(error) => errors.push(format!("{node}: {error:#}")),
            }
        }
        if !errors.is_empty() {
            log.failures.push(errors.join("; "));
        }
    }
    Ok(log)
}

/// Returns the longest gap between replies during a restart.
fn longest_pause(reply_times: &[Instant], restart: &Restart) -> Duration {
    let restart_replies: Vec<&Instant> =
        reply_times.iter().filter(|time| (restart.started..=restart.end).contains(*time)).collect();
    let gaps = restart_replies.windows(2).map(|pair| pair[1].duration_since(*pair[0]));
    let first = restart_replies.first().map_or(restart.end, |time| **time).duration_since(restart.started);
    gaps.chain([first]).max().unwrap_or_default()
}
