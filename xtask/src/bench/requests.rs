//! `cargo xtask bench requests`: requests per second through one node, compared with the same server without
//! a guest.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use serde_json::{Value, json};
use shardloom_harness::cluster::Cluster;

use super::closed_loop;
use super::connection::{Connection, encode_call};
use super::samples::Rounds;
use super::{WORKLOAD, start_cluster};

/// The number of keys per case. Each is on a different shard, so that calls do not queue for one guest.
const KEYS: usize = 64;
/// The maximum number of candidate keys to try.
const CANDIDATES_MAX: usize = 20_000;

/// Measure requests a second: local shards, remote shards, and no guest at all.
#[derive(Args)]
pub(crate) struct RequestsBench {
    /// How many connections call at once.
    #[arg(long, default_value_t = 64)]
    connections: usize,
    /// How many seconds each case is measured in a round.
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// How many rounds; the cases take turns, and the middle round counts.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Print one JSON value.
    #[arg(long)]
    json: bool,
}

/// One kind of request and its results.
struct RequestCase {
    name: &'static str,
    requests: Vec<Vec<u8>>,
    rounds: Rounds,
}

impl RequestsBench {
    pub(crate) fn run(self) -> Result<()> {
        let cluster = start_cluster(1024)?;
        let address = cluster.node(0).addresses.http;
        let id = cluster.id_of(0)?;
        let call = |key: &String| encode_call(WORKLOAD, key, "get", "");
        let (local, remote) = find_keys(&cluster, &id)?;
        let health_request = b"GET /healthz HTTP/1.1\r\nhost: bench\r\n\r\n".to_vec();
        let case = |name, requests| RequestCase { name, requests, rounds: Rounds::default() };
        let mut cases = [
            case("no guest (/healthz)", vec![health_request]),
            case("local shard", local.iter().map(call).collect()),
            case("remote shard, one hop", remote.iter().map(call).collect()),
        ];
        for round in 1..=self.rounds {
            for case in &mut cases {
                self.measure(address, case).with_context(|| case.name)?;
            }
            eprintln!("round {round} of {} done", self.rounds);
        }
        let base = cases[0].rounds.rate();
        if self.json {
            let values: Vec<Value> = cases.iter().map(|case| case.to_json(base)).collect();
            println!("{}", serde_json::to_string_pretty(&values)?);
        } else {
            cases.iter().for_each(|case| println!("{}", case.format_line(base)));
        }
        Ok(())
    }

    fn measure(&self, address: SocketAddr, case: &mut RequestCase) -> Result<()> {
        let connections = (0..self.connections).map(|_| Connection::open(address)).collect::<Result<_>>()?;
        let requests = &case.requests;
        let call = |connection: &mut Connection, sequence: usize| {
            connection.exchange(&requests[sequence % requests.len()])
        };
        let latencies = closed_loop::run(connections, call, Duration::from_secs(self.seconds), || Ok(()))?;
        case.rounds.add(latencies, self.seconds);
        Ok(())
    }
}

impl RequestCase {
    fn format_line(&self, base: f64) -> String {
        format!(
            "{:<24} {:>9.0} /s   {:>5.2} of no guest   p50 {:>6.2} ms   p99 {:>6.2} ms",
            self.name,
            self.rounds.rate(),
            self.rounds.rate() / base,
            self.rounds.latencies.quantile_ms(0.5),
            self.rounds.latencies.quantile_ms(0.99)
        )
    }

    fn to_json(&self, base: f64) -> Value {
        json!({ "case": self.name, "per_second": self.rounds.rate(), "ratio": self.rounds.rate() / base, "rounds": self.rounds.rates,
                "p50_us": self.rounds.latencies.quantile_us(0.5),
                "p99_us": self.rounds.latencies.quantile_us(0.99) })
    }
}

/// Finds keys on distinct shards, split into those that the node `id` owns and those that other nodes own.
fn find_keys(cluster: &Cluster, id: &str) -> Result<(Vec<String>, Vec<String>)> {
    let (mut local, mut remote) = (Vec::new(), Vec::new());
    let mut shards = std::collections::BTreeSet::new();
    for number in 0..CANDIDATES_MAX {
        let key = format!("bench-{number}");
        let stamp = cluster
            .call(0, WORKLOAD, &key, "get", b"")?
            .ensure_ok()?
            .owner_and_epoch()
            .context("no owner stamp")?;
        if shards.insert(stamp.shard) {
            let group = if stamp.node == id { &mut local } else { &mut remote };
            if group.len() < KEYS {
                group.push(key);
            }
        }
        if local.len() == KEYS && remote.len() == KEYS {
            break;
        }
    }
    Ok((local, remote))
}
