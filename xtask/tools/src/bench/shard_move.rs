//! `cargo xtask bench move`: moves a large shard to another node and back while it receives writes.

use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use serde_json::{Value, json};
use shardloom_harness::clients::run_clients;
use shardloom_harness::cluster::Cluster;
use shardloom_harness::http::call_path;
use shardloom_harness::{ClusterOptions, HttpClient, artefacts, until};

use super::prepare;
use super::process_stats::resident_kib;
use super::samples::Samples;
use super::shard_move_load::{self, LARGE, MoveLoadResults, WORKLOAD};

/// The size of each value.
const VALUE_BYTES: usize = 48 << 10;
/// The number of concurrent writers that fill the shard.
const FILLERS: usize = 8;
/// A small number, so that the moving shard dominates the measurement.
const SHARDS: u32 = 16;
const NODES: usize = 4;
/// The time that one move and its follow-up work may take.
const MOVE_TIMEOUT: Duration = Duration::from_secs(600);
/// The duration of the baseline measurement, without moves.
const BASELINE: Duration = Duration::from_secs(10);

/// Move a large shard under load: pauses, the latencies of other shards, and crashes of either side in the
/// middle.
#[derive(Args)]
pub(crate) struct MoveBench {
    /// How often the shard is moved.
    #[arg(long, default_value_t = 4)]
    moves: usize,
    /// How large the shard's state is, in megabytes.
    #[arg(long, default_value_t = 256)]
    megabytes: usize,
    /// Bytes a second that a node may send: the setting `move_rate`.
    #[arg(long, default_value = "32MiB/s")]
    rate: String,
    /// How often each side of a move is killed in the middle, after the measurement.
    #[arg(long, default_value_t = 1)]
    crashes: usize,
    /// Print one JSON value.
    #[arg(long)]
    json: bool,
}

/// The measurements of one move of the large shard.
struct MoveStats {
    started: Instant,
    end: Instant,
    bytes: u64,
    resident_bytes_max: u64,
}

impl MoveBench {
    pub(crate) fn run(self) -> Result<()> {
        let mut cluster = self.cluster()?;
        let shard = self.fill(&cluster)?;
        eprintln!("{} MB are on shard {shard}", self.megabytes);
        wait_until_idle(&mut cluster)?;
        let resident_before = cluster.running().filter_map(resident_bytes).max().unwrap_or_default();
        let nodes: Vec<String> = (0..NODES).map(|index| cluster.url(index, "")).collect();
        let scratch = cluster.directory().join("fdatasync");
        let baseline_from = Instant::now();
        let ((baseline_to, moves), results) = shard_move_load::during(&nodes, shard, &scratch, || {
            thread::sleep(BASELINE);
            let baseline_to = Instant::now();
            let moves: Result<Vec<MoveStats>> = (1..=self.moves)
                .map(|number| {
                    let move_span =
                        move_once(&mut cluster, shard).with_context(|| format!("move {number}"))?;
                    eprintln!("move {number} of {}: {:.1?}", self.moves, move_span.end - move_span.started);
                    Ok(move_span)
                })
                .collect();
            Ok((baseline_to, moves?))
        })?;
        results.check()?;
        self.verify(&cluster)?;
        self.report(&results, baseline_from..baseline_to, &moves, resident_before)?;
        for number in 0..self.crashes {
            for side in [MoveSide::Source, MoveSide::Target] {
                let ((), results) = crash(&mut cluster, shard, side, &scratch)?;
                results.check()?;
                self.verify(&cluster)?;
                println!(
                    "{side:?} killed in the middle, run {}: {} writes, none lost, none doubled; every value is there",
                    number + 1,
                    results.writes()
                );
            }
        }
        Ok(())
    }

    fn cluster(&self) -> Result<Cluster> {
        prepare()?;
        let cluster = Cluster::start_with(ClusterOptions { shards: SHARDS, ..ClusterOptions::new(NODES)? })?;
        let function = artefacts::guest("by-tenant")?.display().to_string();
        for guest in [WORKLOAD, "counter"] {
            cluster.deploy(guest, guest, &["--shard-function", &function])?;
        }
        cluster.cli(&["settings", "set", &format!("move_rate={}", self.rate)])?;
        Ok(cluster)
    }

    fn values(&self) -> usize {
        self.megabytes * 1_000_000 / VALUE_BYTES
    }

    fn fill(&self, cluster: &Cluster) -> Result<u32> {
        let nodes: Vec<String> = (0..NODES).map(|index| cluster.url(index, "")).collect();
        let shards = run_clients(0..FILLERS, |filler| {
            let http = HttpClient::with_connections(1);
            let mut shard = 0;
            for key in (filler..self.values()).step_by(FILLERS) {
                let node = &nodes[key % nodes.len()];
                let path = call_path(WORKLOAD, &format!("{LARGE}:{key}"), "put");
                let put = http.request("POST", format!("{node}{path}")).body(value(key));
                let reply = put.send()?.ensure_ok()?;
                shard = reply.owner_and_epoch().context("no reply has an owner stamp")?.shard;
            }
            Ok(shard)
        })?;
        shards.first().copied().context("no filler")
    }

    /// Checks that every value is unchanged.
    fn verify(&self, cluster: &Cluster) -> Result<()> {
        let http = HttpClient::with_connections(1);
        let node = cluster.url(cluster.first_running()?, "");
        for key in 0..self.values() {
            let path = call_path(WORKLOAD, &format!("{LARGE}:{key}"), "get");
            let reply = http.request("POST", format!("{node}{path}")).send()?.ensure_ok()?;
            ensure!(reply.body == value(key), "key {key} has the wrong value");
        }
        Ok(())
    }

    fn report(
        &self,
        results: &MoveLoadResults,
        baseline: Range<Instant>,
        moves: &[MoveStats],
        resident_before: u64,
    ) -> Result<()> {
        let (mut pauses, mut durations) = (Samples::default(), Samples::default());
        for shard_move in moves {
            pauses.add(results.longest_pause(shard_move.started, shard_move.end));
            durations.add(shard_move.end - shard_move.started);
        }
        let baseline_samples: Samples = results.other_latencies(baseline).collect();
        let busy: Samples = moves
            .iter()
            .flat_map(|shard_move| results.other_latencies(shard_move.started..shard_move.end))
            .collect();
        let bytes = moves.iter().map(|shard_move| shard_move.bytes).max().unwrap_or_default();
        let resident = moves.iter().map(|shard_move| shard_move.resident_bytes_max).max().unwrap_or_default();
        if self.json {
            let value = json!({
                "moves": moves.len(), "bytes": bytes, "resident_bytes_before": resident_before, "resident_bytes_max": resident,
                "pause": pauses.to_json(), "move": durations.to_json(),
                "others_p99_quiet_us": baseline_samples.quantile_us(0.99),
                "others_p99_moving_us": busy.quantile_us(0.99),
                "fdatasync_p99_us": results.fdatasync().quantile_us(0.99),
                "writes": results.writes(),
            });
            println!("{}", serde_json::to_string_pretty(&value)?);
            return Ok(());
        }
        println!("{}", pauses.format_line("pause of the shard"));
        println!("{}", durations.format_line("time of a move"));
        println!(
            "other shards: p99 {:.2} ms quiet, {:.2} ms during moves   fdatasync of this run: p50 {:.2} ms, p99 {:.2} ms",
            baseline_samples.quantile_ms(0.99),
            busy.quantile_ms(0.99),
            results.fdatasync().quantile_ms(0.5),
            results.fdatasync().quantile_ms(0.99),
        );
        println!(
            "{:.0} MB a move; a node's memory {:.0} MB before, at most {:.0} MB; {} writes, none lost, none doubled",
            bytes as f64 / 1e6,
            resident_before as f64 / 1e6,
            resident as f64 / 1e6,
            results.writes()
        );
        Ok(())
    }
}

/// Returns the value stored under key number `key`.
fn value(key: usize) -> Vec<u8> {
    let mut bytes = format!("{key}:").into_bytes();
    bytes.resize(VALUE_BYTES, b'a' + (key % 26) as u8);
    bytes
}

/// The side of a move that is killed.
#[derive(Clone, Copy, Debug)]
enum MoveSide {
    Source,
    Target,
}

fn moves(cluster: &Cluster) -> Result<Value> {
    cluster.admin(cluster.first_running()?, "GET", "/v1/moves").send()?.ensure_ok()?.json()
}

/// Waits until no move is in flight or queued.
fn wait_until_idle(cluster: &mut Cluster) -> Result<()> {
    cluster.wait_until_settled(MOVE_TIMEOUT)?;
    until("no moves", MOVE_TIMEOUT, || {
        let moves = moves(cluster)?;
        ensure!(moves["in_flight"] == 0 && moves["waiting"] == 0, "{moves}");
        Ok(())
    })
}

fn owner(cluster: &Cluster, shard: u32) -> Result<String> {
    cluster.shards(cluster.first_running()?)?[shard as usize].owner.clone().context("the shard has no owner")
}

/// Drains the shard's owner until it has no replica of the shard, then adds the node back.
fn move_once(cluster: &mut Cluster, shard: u32) -> Result<MoveStats> {
    let owner = owner(cluster, shard)?;
    let started = Instant::now();
    cluster.cli(&["node", "drain", &owner, "--wait", "0"])?;
    let (mut bytes, mut resident_bytes_max) = (0, 0);
    until("the large shard to move", MOVE_TIMEOUT, || {
        let moves = moves(cluster)?;
        let list = moves["list"].as_array().cloned().unwrap_or_default();
        let total_bytes =
            list.iter().find(|entry| entry["shard"] == shard).and_then(|entry| entry["whole_bytes"].as_u64());
        bytes = total_bytes.unwrap_or_default().max(bytes);
        resident_bytes_max =
            cluster.running().filter_map(resident_bytes).max().unwrap_or_default().max(resident_bytes_max);
        let is_on_owner = cluster.shards(cluster.first_running()?)?[shard as usize].replicas.contains(&owner);
        ensure!(!is_on_owner, "the shard is still on {owner}: {moves}");
        Ok(())
    })?;
    let end = Instant::now();
    wait_until_idle(cluster)?;
    cluster.cli(&["node", "add", &owner])?;
    wait_until_idle(cluster)?;
    Ok(MoveStats { started, end, bytes, resident_bytes_max })
}

/// Returns the resident memory of a node's process, in bytes.
fn resident_bytes(node: &shardloom_harness::process::NodeProcess) -> Option<u64> {
    Some(resident_kib(node.pid()?).ok()? * 1024)
}

/// Kills one side in the middle of a move, and waits until the move completes anyway.
fn crash(
    cluster: &mut Cluster,
    shard: u32,
    side: MoveSide,
    scratch: &std::path::Path,
) -> Result<((), MoveLoadResults)> {
    let owner = owner(cluster, shard)?;
    let source = cluster.index_of(&owner)?;
    let replicas = cluster.shards(cluster.first_running()?)?[shard as usize].replicas.clone();
    let target = (0..NODES).find(|index| cluster.id_of(*index).is_ok_and(|id| !replicas.contains(&id)));
    let target = target.context("every node holds the shard")?;
    let victim = if let MoveSide::Source = side { source } else { target };
    let survivors: Vec<String> =
        (0..NODES).filter(|index| *index != victim).map(|index| cluster.url(index, "")).collect();
    shard_move_load::during(&survivors, shard, scratch, || {
        cluster.cli(&["node", "drain", &owner, "--wait", "0"])?;
        until("a move to be partly done", MOVE_TIMEOUT, || {
            let moves = moves(cluster)?;
            let list = moves["list"].as_array().cloned().unwrap_or_default();
            let entry =
                list.into_iter().find(|entry| entry["shard"] == shard).context("the shard is not moving")?;
            let number = |field: &str| entry[field].as_u64().unwrap_or_default();
            ensure!(number("sent_bytes") > number("whole_bytes") / 3, "{entry}");
            Ok(())
        })?;
        cluster.kill(victim)?;
        cluster.wait_until_served(MOVE_TIMEOUT)?;
        cluster.restart(victim)?;
        until("the drained node to hold no replicas", MOVE_TIMEOUT, || {
            let shards = cluster.shards(cluster.first_running()?)?;
            ensure!(
                !shards.iter().any(|shard| shard.replicas.contains(&owner)),
                "the drained node still holds replicas"
            );
            Ok(())
        })?;
        cluster.cli(&["node", "add", &owner])?;
        wait_until_idle(cluster)
    })
}
