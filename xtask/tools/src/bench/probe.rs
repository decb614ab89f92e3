//! Probes keys repeatedly during a node fault, and measures how long each was unavailable.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use shardloom_harness::EpochChecker;
use shardloom_harness::clients::join_client;
use shardloom_harness::cluster::Cluster;
use shardloom_harness::http::call_path;
use shardloom_harness::http::{HttpClient, Reply};

use super::WORKLOAD;

/// The interval between probes of a key.
const PROBE_INTERVAL: Duration = Duration::from_millis(20);
/// The server-side timeout of a probe. It is short, so that a stuck probe does not hide that the next one
/// would succeed.
const PROBE_MS: u64 = 200;
/// The additional time that the client waits.
const SLACK: Duration = Duration::from_millis(100);
/// The number of keys probed in each group.
pub(crate) const KEYS: usize = 32;
/// The maximum number of keys tried to fill the groups.
const CANDIDATES_MAX: usize = 20_000;

/// The keys to probe, grouped by owner.
pub(crate) struct ProbeKeys {
    /// Keys whose shards the victim owns.
    pub(crate) victims: Vec<String>,
    /// Keys whose shards other nodes own.
    pub(crate) others: Vec<String>,
}

/// Finds keys on distinct shards, half of which the victim owns.
pub(crate) fn find_keys(cluster: &Cluster, ingress: usize, victim: &str) -> Result<ProbeKeys> {
    let mut by_shard: BTreeMap<u32, (bool, String)> = BTreeMap::new();
    let count = |by_shard: &BTreeMap<u32, (bool, String)>, of_victim| {
        by_shard.values().filter(|(is_on_victim, _)| *is_on_victim == of_victim).count()
    };
    for number in 0..CANDIDATES_MAX {
        let key = format!("probe-{number}");
        let stamp = cluster
            .call(ingress, WORKLOAD, &key, "get", b"")?
            .ensure_ok()?
            .owner_and_epoch()
            .context("no owner stamp")?;
        by_shard.entry(stamp.shard).or_insert((stamp.node == victim, key));
        if count(&by_shard, true) >= KEYS && count(&by_shard, false) >= KEYS {
            break;
        }
    }
    let keys = |of_victim| {
        let keys = by_shard
            .values()
            .filter(|(is_on_victim, _)| *is_on_victim == of_victim)
            .map(|(_, key)| key.clone());
        keys.take(KEYS).collect::<Vec<_>>()
    };
    let groups = ProbeKeys { victims: keys(true), others: keys(false) };
    ensure!(groups.victims.len() == KEYS && groups.others.len() == KEYS, "too few shards on one side");
    Ok(groups)
}

/// The results of the probes.
pub(crate) struct ProbeResults {
    /// The times of the successful replies, for each key.
    pub(crate) reply_times: Vec<Vec<Instant>>,
    /// All replies, to be checked for consistency with each other.
    pub(crate) witness: EpochChecker,
}

impl ProbeResults {
    /// Returns the longest time that any of these keys went without a reply, between `from` and `end`.
    pub(crate) fn longest_gap(&self, keys: std::ops::Range<usize>, from: Instant, end: Instant) -> Duration {
        let gaps = self.reply_times[keys].iter().map(|reply_times| {
            let previous_reply =
                reply_times.iter().rev().find(|time| **time <= from).copied().unwrap_or(from);
            let later = reply_times.iter().filter(|time| **time > from).copied().chain([end]);
            let mut last = previous_reply;
            later
                .map(|time| time.duration_since(std::mem::replace(&mut last, time)))
                .max()
                .unwrap_or_default()
        });
        gaps.max().unwrap_or_default()
    }
}

/// Probes `keys` through `nodes` while `action` runs, with `load` closed-loop callers in the background.
pub(crate) fn during<T>(
    keys: &[String],
    nodes: &[String],
    load: usize,
    action: impl FnOnce() -> Result<T>,
) -> Result<(T, ProbeResults)> {
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        let probers: Vec<_> = keys
            .iter()
            .enumerate()
            .map(|(sequence, key)| {
                let stop = &stop;
                scope.spawn(move || probe(key, nodes, sequence, stop))
            })
            .collect();
        for seed in 0..load {
            let stop = &stop;
            scope.spawn(move || generate_load(nodes, seed, stop));
        }
        let outcome = action();
        stop.store(true, Ordering::Relaxed);
        let mut results = ProbeResults { reply_times: Vec::new(), witness: EpochChecker::default() };
        for prober in probers {
            let (reply_times, witness) = join_client(prober)??;
            results.reply_times.push(reply_times);
            results.witness.merge(witness)?;
        }
        Ok((outcome?, results))
    })
}

/// Probes one key every 20 ms, round-robin over the nodes.
fn probe(
    key: &str,
    nodes: &[String],
    sequence: usize,
    stop: &AtomicBool,
) -> Result<(Vec<Instant>, EpochChecker)> {
    let http = HttpClient::with_connections(1);
    let path = call_path(WORKLOAD, key, "get");
    let (mut reply_times, mut witness) = (Vec::new(), EpochChecker::default());
    let mut sequence = sequence;
    // Stagger the keys over the interval to avoid bursts.
    let mut due = Instant::now() + PROBE_INTERVAL.mul_f64(sequence as f64 / KEYS as f64 / 2.0);
    while !stop.load(Ordering::Relaxed) {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        due = (due + PROBE_INTERVAL).max(Instant::now());
        sequence += 1;
        if let Ok(reply) = send_probe(&http, &nodes[sequence % nodes.len()], &path) {
            witness.record(&reply)?;
            if reply.status == 200 {
                reply_times.push(reply.received);
            }
        }
    }
    Ok((reply_times, witness))
}

/// Sends one probe with a short timeout.
pub(crate) fn send_probe(http: &HttpClient, node: &str, path: &str) -> Result<Reply> {
    let timeout = Duration::from_millis(PROBE_MS) + SLACK;
    let request =
        http.request("POST", format!("{node}{path}")).header("shardloom-timeout-ms", &PROBE_MS.to_string());
    request.timeout(timeout).send()
}

/// Calls a sequence of keys in a closed loop.
fn generate_load(nodes: &[String], seed: usize, stop: &AtomicBool) {
    let http = HttpClient::with_connections(1);
    let mut sequence = seed;
    while !stop.load(Ordering::Relaxed) {
        sequence = sequence.wrapping_add(1);
        let path = call_path(WORKLOAD, &format!("load-{}-{}", seed, sequence % 1000), "");
        // This is only load. The probes measure availability.
        let _ = send_probe(&http, &nodes[sequence % nodes.len()], &path);
    }
}
