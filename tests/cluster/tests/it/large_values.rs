//! Writes multi-megabyte values while their owners are killed. Each read returns the last acknowledged value,
//! intact.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use shardloom_api::shards::Shard;
use shardloom_harness::ClusterOptions;
use shardloom_harness::clients::{run_clients_during, wait_for_more_calls};
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::http::{HttpClient, call_path};

/// Number of clients, each with its own key.
const CLIENTS: usize = 6;
/// Value sizes, used in rotation. They range from a single part to 62 parts.
const BYTES: [usize; 5] = [3_000_000, 100, 49_153, 1_048_576, 49_152];
/// Timeout for any step on a loaded machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
/// The default deadline of a call.
const CALL_DEADLINE: Duration = Duration::from_secs(10);
/// Bytes that a shard may retain after all values are deleted: stored replies and per-workload metadata.
const LEFT_BYTES_MAX: u64 = 2_000;

/// A client's model of its key.
struct Register<'a> {
    http: HttpClient,
    nodes: &'a [String],
    key: String,
    /// The writes that may be the latest: several if some have an unknown outcome.
    last: Vec<usize>,
    next_node: usize,
    /// The number of reads that all clients have verified.
    reads: &'a AtomicU64,
}

/// Returns the value of write `number`.
fn value(number: usize) -> Vec<u8> {
    vec![number as u8; BYTES[number % BYTES.len()]]
}

impl Register<'_> {
    /// Sends a call through the next node. The error is true if the call may have executed.
    fn call(&mut self, method: &str, body: Vec<u8>) -> Result<Vec<u8>, bool> {
        self.next_node += 1;
        let node = &self.nodes[self.next_node % self.nodes.len()];
        let request = self.http.request("POST", format!("{node}{}", call_path("w", &self.key, method)));
        match request.body(body).timeout(WAIT_TIMEOUT).send() {
            Ok(reply) if reply.status == 200 => Ok(reply.body.to_vec()),
            Ok(reply) => Err(reply.text().contains("\"unknown\"")),
            Err(error) => {
                // The node died without an answer. An attempt that it forwarded may start until the deadline.
                if method == "put" && !format!("{error:#}").contains("refused") {
                    thread::sleep(CALL_DEADLINE);
                }
                Err(true)
            }
        }
    }

    fn write(&mut self, number: usize) {
        match self.call("put", value(number)) {
            Ok(_) => self.last = vec![number],
            Err(true) => self.last.push(number),
            Err(false) => {}
        }
    }

    fn read(&mut self) -> Result<()> {
        let Ok(reply) = self.call("get", Vec::new()) else { return Ok(()) };
        let last = self.last.iter().copied().find(|number| value(*number) == reply);
        let summary = (reply.len(), reply.first());
        let last =
            last.with_context(|| format!("{}: got {summary:?}, expected one of {:?}", self.key, self.last))?;
        self.last = vec![last];
        self.reads.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Writes and reads until `stop` is set and every size has been written.
    fn run(mut self, stop: &AtomicBool) -> Result<()> {
        self.write(0);
        for number in 1.. {
            self.write(number);
            self.read()?;
            if stop.load(Ordering::Relaxed) && number >= BYTES.len() {
                break;
            }
        }
        Ok(())
    }
}

/// Returns the state size of the largest shard, in bytes.
fn largest_shard_bytes(cluster: &Cluster) -> Result<u64> {
    let shards: Vec<Shard> = serde_json::from_str(&cluster.cli(&["shards", "--busiest", "--json"])?)?;
    let loads = shards.into_iter().filter_map(|shard| shard.load);
    ensure!(loads.clone().all(|load| load.load_told), "not all owners have reported their state size");
    loads.map(|load| load.state_bytes).max().context("no shards")
}

#[test]
fn large_values_survive_crashes_without_leaks() {
    with_cluster(ClusterOptions::new(3).map(|options| ClusterOptions { shards: 8, ..options }), |cluster| {
        cluster.deploy("kv", "w", &["--state-scope", "object"])?;
        let nodes = cluster.urls();
        let key = |client| format!("key-{client}");
        let reads = AtomicU64::new(0);
        let registers = (0..CLIENTS).map(|client| Register {
            http: HttpClient::with_connections(1),
            nodes: &nodes,
            key: key(client),
            last: Vec::new(),
            next_node: client,
            reads: &reads,
        });
        run_clients_during(registers, Register::run, || {
            wait_for_more_calls(&reads, CLIENTS as u64, WAIT_TIMEOUT)?;
            (0..cluster.size()).try_for_each(|victim| {
                cluster.kill(victim)?;
                cluster.restart(victim)?;
                cluster.wait_until_served(WAIT_TIMEOUT)?;
                wait_for_more_calls(&reads, 1, WAIT_TIMEOUT)
            })
        })?;
        cluster.wait("the size of the values to be reported", WAIT_TIMEOUT, |cluster| {
            let most = largest_shard_bytes(cluster)?;
            ensure!(most > LEFT_BYTES_MAX, "{most} bytes");
            Ok(())
        })?;
        cluster.wait("the values and their parts to be deleted", WAIT_TIMEOUT, |cluster| {
            for client in 0..CLIENTS {
                cluster.call(0, "w", &key(client), "delete", b"")?.ensure_ok()?;
            }
            let remaining_bytes = largest_shard_bytes(cluster)?;
            ensure!(remaining_bytes <= LEFT_BYTES_MAX, "{remaining_bytes} bytes are left on a shard");
            Ok(())
        })
    });
}
