//! `shardloom bench`: load-tests a workload, and reports latencies and failures.
//!
//! In reading order:
//!
//! - `requests` encodes calls, `sampler` picks keys and methods, and `schedule` sets start times.
//! - `cluster_info` discovers the nodes and shard owners.
//! - `response` parses responses, `connection` does the I/O, and `nodes` and `owners` choose the target node.
//! - `load` runs the clients, timed by `alarm`.
//! - `stats` collects the results, and `report` formats them.

mod alarm;
mod cluster_info;
mod connection;
mod load;
mod nodes;
mod owners;
mod report;
mod requests;
mod response;
mod run;
mod sampler;
mod schedule;
mod stats;

use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Args;
use shardloom_transport::outbound::TrustStore;
use tokio_util::sync::CancellationToken;

use crate::client::Client;
use crate::global::Global;
use crate::{descriptors, output};
use cluster_info::{ClusterInfo, WorkloadKind};
use load::{LoadGenerator, LoadModel, RoutingMode};
use nodes::NodePool;
use owners::OwnerCache;
use report::BenchReport;
use requests::{KEY_PLACEHOLDER, RequestSpec, RequestTemplates, WeightedMethod, parse_weighted_method};
use run::{RunPlan, RunResults};
use sampler::CallSampler;
use stats::CallStats;

/// The default number of clients in a closed loop.
const DEFAULT_CLIENTS: u16 = 16;
/// The maximum number of clients. Each may have a connection to every node.
const CLIENTS_MAX: u16 = 10_000;
/// The maximum number of calls per second. One thread cannot generate more.
const RATE_MAX: f64 = 1_000_000.0;
/// The maximum number of keys. Tracking each key's owner takes a few bytes.
const KEYS_MAX: u32 = 100_000_000;

/// Load-test a workload.
///
/// Reports latencies and failures for each node. Calls are not retried. Failures are counted by error code
/// and by whether the call was executed.
///
/// In a closed loop (`--clients`), each client sends its next call when the previous one completes. Use it to
/// measure throughput. In an open loop (`--rate`), calls start at a fixed rate and latency is measured from
/// each call's scheduled start. If the cluster stalls, the results include the extra latency of every delayed
/// call.
///
/// Progress is printed to standard error every second. Press Ctrl-C to stop early and print the results so
/// far. Press it again to abandon the calls still in flight.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom bench words --clients 64 --keys 10000 --zipf 0.99
  shardloom bench counter --rate 500 --seconds 30 --method add:1 --method get:3 --body 1
  shardloom bench counter --method get --through all,owner
  shardloom bench web-kv --path '/{key}' --method GET:3 --method PUT:1 --body tea --json")]
pub struct Bench {
    /// Workload name.
    workload: String,
    /// Run an open loop at this many calls per second.
    #[arg(long, value_name = "PER-SECOND", conflicts_with = "clients", value_parser = parse_rate)]
    rate: Option<f64>,
    /// Run a closed loop with this many clients. Without `--rate`, the default is 16.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=i64::from(CLIENTS_MAX)))]
    clients: Option<u16>,
    /// Maximum number of calls in flight in an open loop. Further calls start late.
    #[arg(long, value_name = "N", default_value_t = 512, requires = "rate",
          value_parser = clap::value_parser!(u16).range(1..=i64::from(CLIENTS_MAX)))]
    outstanding: u16,
    /// Measurement time in seconds, for each `--through` mode.
    #[arg(long, value_name = "SECONDS", default_value_t = 10,
          value_parser = clap::value_parser!(u32).range(1..))]
    seconds: u32,
    /// Warm-up time in seconds, for each `--through` mode.
    #[arg(long, value_name = "SECONDS", default_value_t = 2)]
    warm_up: u32,
    /// Number of distinct keys. Each key is the prefix followed by a number.
    #[arg(long, value_name = "N", default_value_t = 1_000, help_heading = "Requests",
          value_parser = clap::value_parser!(u32).range(1..=i64::from(KEYS_MAX)))]
    keys: u32,
    /// Prefix of the generated keys.
    #[arg(long, value_name = "TEXT", default_value = "bench-", help_heading = "Requests")]
    key_prefix: String,
    /// Choose keys from a Zipf distribution with this exponent, typically 0.99.
    #[arg(long, value_name = "EXPONENT", help_heading = "Requests")]
    zipf: Option<f64>,
    /// Seed for choosing keys and methods. By default, a random seed is used and printed.
    #[arg(long, value_name = "N", help_heading = "Requests")]
    seed: Option<u64>,
    /// Method to call, with an optional relative weight. With `--path`, this is the HTTP method. Can be
    /// repeated.
    #[arg(long, value_name = "NAME[:WEIGHT]", value_parser = parse_weighted_method, help_heading = "Requests")]
    method: Vec<WeightedMethod>,
    /// Request body.
    #[arg(
        long,
        value_name = "TEXT",
        default_value = "",
        hide_default_value = true,
        help_heading = "Requests"
    )]
    body: String,
    /// Read the request body from this file.
    #[arg(long, value_name = "FILE", conflicts_with = "body", help_heading = "Requests")]
    body_file: Option<PathBuf>,
    /// Request path after `/w/WORKLOAD`, for a `wasi:http` component. `{key}` is replaced by the key.
    #[arg(long, value_name = "PATH", help_heading = "Requests")]
    path: Option<String>,
    /// Request header. `{key}` is replaced by the key. Can be repeated.
    #[arg(long, value_name = "NAME: VALUE", help_heading = "Requests")]
    header: Vec<String>,
    /// Nodes to send calls to. If you give several comma-separated modes, the run alternates between them.
    #[arg(
        long,
        value_enum,
        value_name = "MODE",
        value_delimiter = ',',
        default_value = "all",
        help_heading = "Requests"
    )]
    through: Vec<RoutingMode>,
    /// Timeout for each call, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = 10_000, help_heading = "Requests",
          value_parser = clap::value_parser!(u64).range(1..=3_600_000))]
    timeout_ms: u64,
}

impl Bench {
    pub(crate) fn run(mut self, global: &Global) -> anyhow::Result<()> {
        if self.method.is_empty() {
            let name = if self.path.is_some() { "GET" } else { "" };
            self.method.push(WeightedMethod { name: name.to_owned(), weight: 1 });
        }
        // This reports a mistake before any request is sent.
        self.requests()?;
        let seed = match self.seed {
            Some(seed) => seed,
            None => u64::from(getrandom::u32().context("cannot generate a random seed; pass --seed")?),
        };
        let client = global.client_without_fallback()?;
        let kind = if self.path.is_some() { WorkloadKind::Http } else { WorkloadKind::Handler };
        let cluster = ClusterInfo::fetch(&client, &self.workload, kind)?;
        if let Some(warning) = &cluster.warning {
            output::print_stderr(format!("shardloom: {warning}"));
        }
        let cluster_id = client.servers().first().and_then(|server| client.cluster_for(server));
        self.header.extend(cluster_id.map(|id| format!("{}: {id}", shardloom_api::calls::CLUSTER_HEADER)));
        let requests = self.requests()?;
        let nodes = NodePool::new(&cluster.nodes, trust(&client, global)?)?;
        let owners = self.owners(&cluster, &nodes, &requests);
        let load = LoadGenerator {
            requests,
            nodes: RefCell::new(nodes),
            owners: RefCell::new(owners),
            sampler: RefCell::new(CallSampler::new(
                seed,
                self.keys,
                self.zipf,
                self.method.iter().map(|method| method.weight),
            )?),
            call_timeout: Duration::from_millis(self.timeout_ms),
            recent: RefCell::new(CallStats::default()),
            stopped: Cell::new(None),
            stop: CancellationToken::new(),
            abort: CancellationToken::new(),
        };
        // Each connection needs a file descriptor. If there are too few, calls report connection failures.
        descriptors::raise_limit();
        let load_model = self.load_model();
        let plan = RunPlan {
            routing_modes: &self.through,
            load_model,
            seconds: self.seconds,
            warm_up: self.warm_up,
        };
        let RunResults { mode_results, warm_up, cpu_usage: busy } = run::run(&load, &plan)?;
        let nodes = load.nodes.into_inner();
        let report = BenchReport {
            workload: &self.workload,
            load_model,
            keys: self.keys,
            zipf: self.zipf,
            seed,
            methods: &self.method,
            nodes: &nodes,
            mode_results: &mode_results,
            warm_up: &warm_up,
            cpu_usage: busy,
            interrupted: load.stopped.get().is_some(),
        };
        global.output().print(&report.to_json(), || report.to_text())?;
        let all_failures = mode_results.iter().flat_map(|mode_result| &mode_result.stats.failures);
        let most_common_failure = all_failures.max_by_key(|(_, failures)| failures.calls);
        match most_common_failure {
            Some(((code, _), failures))
                if mode_results.iter().all(|mode_result| mode_result.stats.all.ok == 0) =>
            {
                let code = crate::terms::bench_failure(code);
                bail!("no call succeeded; most failed with {code}: {}", failures.detail)
            }
            _ => Ok(()),
        }
    }

    fn load_model(&self) -> LoadModel {
        match self.rate {
            Some(per_second) => LoadModel::Open { per_second, outstanding: usize::from(self.outstanding) },
            None => LoadModel::Closed { clients: usize::from(self.clients.unwrap_or(DEFAULT_CLIENTS)) },
        }
    }

    fn requests(&self) -> anyhow::Result<RequestTemplates> {
        let body = match &self.body_file {
            Some(path) => std::fs::read(path).with_context(|| path.display().to_string())?,
            None => self.body.clone().into_bytes(),
        };
        let has_key = |text: &String| text.contains(KEY_PLACEHOLDER);
        let uses_key = self.path.as_ref().is_none_or(has_key) || self.header.iter().any(has_key);
        ensure!(
            uses_key || self.keys == 1,
            "neither --path nor --header contains {KEY_PLACEHOLDER}, so all calls would be identical; add it where \
             the workload reads its key, or pass --keys 1"
        );
        RequestTemplates::new(&RequestSpec {
            workload: &self.workload,
            path: self.path.as_deref(),
            methods: &self.method,
            headers: &self.header,
            body: &body,
            key_prefix: &self.key_prefix,
            timeout_ms: self.timeout_ms,
        })
    }

    /// Returns the initially known owners. Empty unless `--through owner` is used.
    fn owners(&self, cluster: &ClusterInfo, nodes: &NodePool, requests: &RequestTemplates) -> OwnerCache {
        if !self.through.contains(&RoutingMode::Owner) {
            return OwnerCache::default();
        }
        let mut owners = OwnerCache::new(self.keys);
        if let Some(count) = cluster.shard_count {
            owners.assume_builtin_shards(count, |key| requests.key(key));
        }
        for (shard, id) in &cluster.owners {
            if let Some(node) = nodes.index_of(*id) {
                owners.set_owner(*shard, node);
            }
        }
        owners
    }
}

/// Returns the TLS trust roots, if the first server uses HTTPS.
fn trust(client: &Client, global: &Global) -> anyhow::Result<Option<TrustStore>> {
    if !client.servers().first().is_some_and(|server| server.starts_with("https:")) {
        return Ok(None);
    }
    let trust = match &global.ca_cert {
        Some(path) => {
            let pem = std::fs::read(path).with_context(|| path.display().to_string())?;
            TrustStore::from_pem(&pem)
                .with_context(|| format!("{} contains no certificate", path.display()))?
        }
        None => TrustStore::system()?,
    };
    Ok(Some(trust))
}

fn parse_rate(text: &str) -> Result<f64, String> {
    let rate: f64 = text.parse().map_err(|_| "expected a number of calls per second".to_owned())?;
    if rate > 0.0 && rate <= RATE_MAX {
        return Ok(rate);
    }
    Err(format!("must be greater than 0 and at most {RATE_MAX}"))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct TestArgs {
        #[command(flatten)]
        bench: Bench,
    }

    fn parse_args(line: &str) -> Result<Bench, clap::Error> {
        TestArgs::try_parse_from(format!("bench {line}").split(' ')).map(|line| line.bench)
    }

    #[test]
    fn closed_loop_unless_rate_given() {
        let pattern = |line| parse_args(line).map(|bench| bench.load_model()).ok();
        assert_eq!(pattern("w"), Some(LoadModel::Closed { clients: 16 }));
        assert_eq!(pattern("w --clients 3"), Some(LoadModel::Closed { clients: 3 }));
        assert_eq!(pattern("w --rate 0.5"), Some(LoadModel::Open { per_second: 0.5, outstanding: 512 }));
        assert_eq!(pattern("w --rate 5 --clients 3"), None);
        assert_eq!(pattern("w --rate 0"), None);
        assert_eq!(pattern("w --clients 0"), None);
    }

    #[test]
    fn parses_multiple_routing_modes() {
        let routing_modes = parse_args("w --through all,owner --through one").map(|bench| bench.through).ok();
        assert_eq!(routing_modes, Some(vec![RoutingMode::All, RoutingMode::Owner, RoutingMode::One]));
        assert!(parse_args("w --through nobody").is_err());
    }

    #[test]
    fn keyless_path_requires_single_key() {
        let requests = |line| parse_args(line).ok().and_then(|bench| bench.requests().ok()).is_some();
        assert!(!requests("w --path /x"));
        assert!(requests("w --path /x --keys 1"));
        assert!(requests("w --path /x --header a:{key}"));
        assert!(requests("w --path /{key}"));
    }
}
