//! `cargo xtask bench state`: replicated writes and linearizable reads per second, by number of clients.
//! Compares with etcd, NATS, Redis and Restate if they are installed.
//!
//! All systems run for the whole benchmark, each as three processes on loopback and on the same disk. Every
//! write is durable before it is acknowledged. The systems alternate for each case, so background noise
//! affects them equally.

mod closed_loop;
mod etcd;
mod nats;
mod redis;
mod restate;
pub(super) mod server;
mod shardloom;
mod usage;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use serde_json::{Value, json};

use self::closed_loop::{BenchSystem, Latencies};
use self::usage::ResourceUsage;
use super::samples::Samples;

const VALUE_BYTES: usize = 128;
/// The number of keys per client.
const KEYS: usize = 16;

/// Measure replicated writes and linearizable reads through three nodes, beside etcd, NATS JetStream, a Redis
/// Function with `WAIT 1` and a virtual object of Restate.
#[derive(Args)]
pub(crate) struct StateBench {
    /// How many clients call at once, one number a case.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 16, 64, 256])]
    clients: Vec<usize>,
    /// How many seconds each case is measured in a round.
    #[arg(long, default_value_t = 4)]
    seconds: u64,
    /// How many rounds; the middle one counts.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Only these operations; left out, all.
    #[arg(long, value_delimiter = ',')]
    ops: Vec<Op>,
    /// Clients go where a call is carried out, as soon as they know: Shardloom's to the owner that replies
    /// name, as its client libraries do, etcd's to the leader. Left out, each client keeps to one node.
    #[arg(long)]
    direct: bool,
    /// Only Shardloom.
    #[arg(long)]
    alone: bool,
    /// Print one JSON value.
    #[arg(long)]
    json: bool,
}

/// What a client does again and again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub(crate) enum Op {
    /// Writes a value of 128 bytes; keys over all shards.
    Put,
    /// Reads it.
    Get,
    /// Reads a counter and writes it one higher, in one call.
    Add,
    /// Writes, with all keys of all clients on one shard.
    PutOneShard,
}

impl Op {
    const ALL: [Op; 4] = [Op::Put, Op::Get, Op::Add, Op::PutOneShard];

    fn name(self) -> &'static str {
        match self {
            Op::Put => "put",
            Op::Get => "get",
            Op::Add => "add",
            Op::PutOneShard => "put, one shard",
        }
    }
}

/// The results of one system in one case, over all rounds.
#[derive(Default)]
struct SystemStats {
    rates: Vec<f64>,
    latencies: Samples,
    usage: Vec<ResourceUsage>,
}

type SystemResults = BTreeMap<(Op, usize, &'static str), SystemStats>;

impl StateBench {
    pub(crate) fn run(self) -> Result<()> {
        let mut systems: Vec<Box<dyn BenchSystem>> =
            vec![Box::new(shardloom::Shardloom::start(self.direct)?)];
        if !self.alone {
            systems
                .extend(etcd::Etcd::start(self.direct)?.map(|etcd| Box::new(etcd) as Box<dyn BenchSystem>));
            systems.extend(nats::Nats::start()?.map(|nats| Box::new(nats) as Box<dyn BenchSystem>));
            systems.extend(redis::Redis::start()?.map(|redis| Box::new(redis) as Box<dyn BenchSystem>));
            systems
                .extend(restate::Restate::start()?.map(|restate| Box::new(restate) as Box<dyn BenchSystem>));
        }
        let ops = if self.ops.is_empty() { Op::ALL.to_vec() } else { self.ops.clone() };
        let mut cases = SystemResults::default();
        for round in 1..=self.rounds {
            for clients in &self.clients {
                for op in &ops {
                    for system in systems.iter().filter(|system| system.supports(*op)) {
                        let key = || format!("{} {} by {clients} clients", system.name(), op.name());
                        let (latencies, usage) = self.measure(&**system, *op, *clients).with_context(key)?;
                        let case = cases.entry((*op, *clients, system.name())).or_default();
                        case.rates.push(latencies.len() as f64 / self.seconds as f64);
                        latencies.into_iter().for_each(|latency| case.latencies.add(latency));
                        case.usage.push(usage);
                    }
                }
            }
            eprintln!("round {round} of {} done", self.rounds);
        }
        if self.json {
            let values: Vec<Value> = cases.iter().map(|(key, case)| case.to_json(key)).collect();
            println!("{}", serde_json::to_string_pretty(&values)?);
        } else {
            for (key, case) in &cases {
                println!("{}", case.format_line(key, &cases));
            }
        }
        Ok(())
    }

    fn measure(
        &self,
        system: &dyn BenchSystem,
        op: Op,
        clients: usize,
    ) -> Result<(Latencies, ResourceUsage)> {
        let seconds = Duration::from_secs(self.seconds);
        let mut before = ResourceUsage::default();
        let latencies = closed_loop::run(system, op, clients, seconds, || {
            before = system.usage()?;
            Ok(())
        })?;
        let calls = latencies.len() as f64;
        // Usage is read after the clients stop. The work that they did after the measured period is
        // negligible.
        Ok((latencies, system.usage()?.since(&before).per_call(calls)))
    }
}

impl SystemStats {
    /// Returns the median calls per second over all rounds.
    fn rate(&self) -> f64 {
        let mut rates = self.rates.clone();
        rates.sort_by(f64::total_cmp);
        rates.get(rates.len() / 2).copied().unwrap_or_default()
    }

    fn format_line(
        &self,
        (op, clients, system): &(Op, usize, &'static str),
        cases: &SystemResults,
    ) -> String {
        let ms = |share| self.latencies.quantile(share).as_secs_f64() * 1000.0;
        let base = cases.get(&(*op, *clients, shardloom::NAME)).map_or(f64::NAN, SystemStats::rate);
        format!(
            "{:<14} {clients:>4} clients  {system:<9} {:>8.0} /s  ({:>5.2} times as many by {})   p50 {:>7.2} ms   p99 {:>7.2} ms   {}",
            op.name(),
            self.rate(),
            base / self.rate(),
            shardloom::NAME,
            ms(0.5),
            ms(0.99),
            ResourceUsage::median(&self.usage),
        )
    }

    fn to_json(&self, (op, clients, system): &(Op, usize, &'static str)) -> Value {
        json!({ "op": op.name(), "clients": clients, "system": system, "per_second": self.rate(), "rounds": self.rates,
                "p50_us": self.latencies.quantile(0.5).as_micros() as u64,
                "p99_us": self.latencies.quantile(0.99).as_micros() as u64,
                "spent_per_call": ResourceUsage::median(&self.usage).to_json() })
    }
}
