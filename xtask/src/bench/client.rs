//! `cargo xtask bench client`: compares the Rust client, which routes to a key's owner, with a plain HTTP
//! client that calls any node.
//!
//! Both use the same HTTP library for their connections and call the same keys on one three-node cluster.
//! They alternate for each case.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use clap::Args;
use http::Request;
use http_body_util::{BodyExt, Full};
use hyper_util::client::legacy::{Client as HttpClient, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use serde_json::{Value, json};
use shardloom_client::{Call, Client};
use shardloom_harness::http::call_path;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use super::samples::Rounds;
use super::start_cluster;

/// The guest that is called, and its workload name.
const KV: &str = "kv";
/// The response header that holds the owner's address.
const OWNER: &str = "shardloom-node-http";
/// The warm-up time, after which the client has seen every key.
const WARM_UP: Duration = Duration::from_secs(2);
/// The number of keys per caller.
const KEYS: usize = 16;
const VALUE_BYTES: usize = 128;

/// Measure the Rust client beside plain HTTP through any node.
#[derive(Args)]
pub(crate) struct ClientBench {
    /// How many callers call at once, one number a case.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 16, 64])]
    callers: Vec<usize>,
    /// How many seconds each case is measured in a round.
    #[arg(long, default_value_t = 4)]
    seconds: u64,
    /// How many rounds; the cases take turns, and the middle round counts.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Print one JSON value.
    #[arg(long)]
    json: bool,
}

/// The kind of client that makes the calls.
#[derive(Clone)]
enum ClientKind {
    /// The Rust client.
    Client(Client),
    /// Plain HTTP, round-robin over the nodes.
    AnyNode { http: HttpClient<HttpConnector, Full<Bytes>>, nodes: Arc<[SocketAddr]> },
}

/// The results of one client kind in one case, over all rounds.
#[derive(Default)]
struct ClientStats {
    rounds: Rounds,
    direct: usize,
    calls: usize,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ClientCase {
    method: &'static str,
    callers: usize,
    kind: &'static str,
}

/// The latency of each measured call, and the number of calls that were run by the node that received them.
type CallerSamples = (Vec<Duration>, usize);

impl ClientBench {
    pub(crate) fn run(self) -> Result<()> {
        let cluster = start_cluster(1024)?;
        cluster.deploy(KV, KV, &[])?;
        let nodes: Arc<[SocketAddr]> =
            (0..cluster.size()).map(|index| cluster.node(index).addresses.http).collect();
        let runtime = Runtime::new()?;
        let runtime_guard = runtime.enter();
        let kinds = [
            ClientKind::Client(Client::open(nodes.iter().map(|address| format!("http://{address}")))?),
            ClientKind::AnyNode { http: HttpClient::builder(TokioExecutor::new()).build_http(), nodes },
        ];
        drop(runtime_guard);
        let mut cases = BTreeMap::<ClientCase, ClientStats>::new();
        for round in 1..=self.rounds {
            for callers in &self.callers {
                for method in ["put", "get"] {
                    for kind in &kinds {
                        let (latencies, direct) = runtime
                            .block_on(self.measure(kind, method, *callers))
                            .with_context(|| format!("{} {method} by {callers} callers", kind.name()))?;
                        let stats = cases
                            .entry(ClientCase { method, callers: *callers, kind: kind.name() })
                            .or_default();
                        stats.calls += latencies.len();
                        stats.direct += direct;
                        stats.rounds.add(latencies, self.seconds);
                    }
                }
            }
            eprintln!("round {round} of {} done", self.rounds);
        }
        if self.json {
            let values: Vec<Value> = cases.iter().map(|(case, stats)| stats.to_json(case)).collect();
            println!("{}", serde_json::to_string_pretty(&values)?);
        } else {
            cases.iter().for_each(|(case, stats)| println!("{}", stats.format_line(case)));
        }
        Ok(())
    }

    async fn measure(
        &self,
        kind: &ClientKind,
        method: &'static str,
        callers: usize,
    ) -> Result<CallerSamples> {
        let (is_measuring, stop) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
        let mut caller_tasks = JoinSet::new();
        for caller in 0..callers {
            caller_tasks.spawn(run_caller(kind.clone(), method, caller, is_measuring.clone(), stop.clone()));
        }
        tokio::time::sleep(WARM_UP).await;
        is_measuring.store(true, Ordering::Relaxed);
        tokio::time::sleep(Duration::from_secs(self.seconds)).await;
        stop.store(true, Ordering::Relaxed);
        let (mut all_samples, mut direct) = CallerSamples::default();
        while let Some(result) = caller_tasks.join_next().await {
            let (latencies, caller_direct) = result??;
            all_samples.extend(latencies);
            direct += caller_direct;
        }
        Ok((all_samples, direct))
    }
}

impl ClientKind {
    fn name(&self) -> &'static str {
        match self {
            ClientKind::Client(_) => "rust client",
            ClientKind::AnyNode { .. } => "http, any node",
        }
    }

    /// Makes a call. Returns whether the node that received it also ran it.
    async fn call(&self, method: &str, key: &str, value: &Bytes, sequence: usize) -> Result<bool> {
        match self {
            ClientKind::Client(client) => {
                let call = Call::new(KV, key).method(method).body(value.clone());
                let owner = client.owner(KV, key);
                let reply = client.call(&call).await?;
                Ok(owner.is_some_and(|owner| owner == reply.asked))
            }
            ClientKind::AnyNode { http, nodes } => {
                let address = nodes[sequence % nodes.len()];
                let uri = format!("http://{address}{}", call_path(KV, key, method));
                let reply = http.request(Request::post(uri).body(Full::new(value.clone()))?).await?;
                let (head, body) = reply.into_parts();
                let body = body.collect().await?.to_bytes();
                ensure!(head.status.is_success(), "{}: {}", head.status, String::from_utf8_lossy(&body));
                let ran_by = head.headers.get(OWNER).context("the reply does not name an owner")?.to_str()?;
                Ok(ran_by.parse::<SocketAddr>()? == address)
            }
        }
    }
}

/// Makes calls in a loop until `stop` is set.
async fn run_caller(
    kind: ClientKind,
    method: &'static str,
    caller: usize,
    is_measuring: Arc<AtomicBool>,
    stop: Arc<AtomicBool>,
) -> Result<CallerSamples> {
    let keys: Vec<String> = (0..KEYS).map(|key| format!("c{caller}-{key}")).collect();
    let value = Bytes::from(vec![b'v'; VALUE_BYTES]);
    let empty = Bytes::new();
    if method == "get" {
        for (sequence, key) in keys.iter().enumerate() {
            kind.call("put", key, &value, sequence).await?;
        }
    }
    let body = if method == "put" { &value } else { &empty };
    let (mut latencies, mut direct, mut sequence) = (Vec::new(), 0, caller);
    while !stop.load(Ordering::Relaxed) {
        sequence += 1;
        let started = Instant::now();
        let was_direct = kind.call(method, &keys[sequence % KEYS], body, sequence).await?;
        if is_measuring.load(Ordering::Relaxed) {
            latencies.push(started.elapsed());
            direct += usize::from(was_direct);
        }
    }
    Ok((latencies, direct))
}

impl ClientStats {
    fn direct_share(&self) -> f64 {
        self.direct as f64 / self.calls.max(1) as f64
    }

    fn format_line(&self, case: &ClientCase) -> String {
        let ClientCase { method, callers, kind } = case;
        format!(
            "{method:<4} {callers:>4} callers  {kind:<15} {:>8.0} /s   p50 {:>7.2} ms   p99 {:>7.2} ms   {:>5.1} % run by the node that was asked",
            self.rounds.rate(),
            self.rounds.latencies.quantile_ms(0.5),
            self.rounds.latencies.quantile_ms(0.99),
            self.direct_share() * 100.0,
        )
    }

    fn to_json(&self, case: &ClientCase) -> Value {
        let ClientCase { method, callers, kind } = case;
        json!({ "op": method, "callers": callers, "way": kind, "per_second": self.rounds.rate(), "rounds": self.rounds.rates,
                "p50_us": self.rounds.latencies.quantile_us(0.5),
                "p99_us": self.rounds.latencies.quantile_us(0.99),
                "direct_share": self.direct_share() })
    }
}
