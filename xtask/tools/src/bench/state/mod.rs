//! `cargo xtask bench state`: replicated writes and linearizable reads per second, by number of clients.
//! Compares with etcd, NATS, Redis and Restate if they are installed.
//!
//! All systems run for the whole benchmark, each as three processes on loopback and on the same disk. Every
//! write is durable before it is acknowledged. The systems alternate for each case, so background noise
//! affects them equally.

mod etcd;
mod nats;
mod redis;
mod restate;
pub(super) mod server;
mod shardloom;
mod system;
pub(super) mod usage;

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::Args;
use serde_json::{Value, json};

use self::system::BenchSystem;
use self::usage::ResourceUsage;
use super::closed_loop;
use super::samples::Rounds;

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
    rounds: Rounds,
    usage: Vec<ResourceUsage>,
    /// The number of calls that completed in each second.
    calls_by_second: Vec<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct StateCase {
    op: Op,
    clients: usize,
    system: &'static str,
}

type SystemResults = BTreeMap<StateCase, SystemStats>;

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
                        let case = StateCase { op: *op, clients: *clients, system: system.name() };
                        self.measure(&**system, case, cases.entry(case).or_default()).with_context(key)?;
                    }
                }
            }
            eprintln!("round {round} of {} done", self.rounds);
        }
        if self.json {
            let values: Vec<Value> = cases.iter().map(|(case, stats)| stats.to_json(case)).collect();
            println!("{}", serde_json::to_string_pretty(&values)?);
        } else {
            for (case, stats) in &cases {
                println!("{}", stats.format_line(case, &cases));
            }
        }
        Ok(())
    }

    /// Runs one round of a case, and adds it to `stats`.
    fn measure(&self, system: &dyn BenchSystem, case: StateCase, stats: &mut SystemStats) -> Result<()> {
        let (mut usage_before, started) = (ResourceUsage::default(), OnceLock::<Instant>::new());
        let counters = Vec::from_iter((0..self.seconds).map(|_| AtomicU64::new(0)));
        let latencies = closed_loop::run(
            (0..case.clients).map(|number| system.client(case.op, number)).collect::<Result<_>>()?,
            |client, sequence| {
                client.call(sequence)?;
                let second = started.get().map(|started| started.elapsed().as_secs() as usize);
                if let Some(counter) = second.and_then(|second| counters.get(second)) {
                    counter.fetch_add(1, Ordering::Relaxed);
                }
                Ok(())
            },
            Duration::from_secs(self.seconds),
            || {
                usage_before = system.usage()?;
                started.get_or_init(Instant::now);
                Ok(())
            },
        )?;
        // Usage is read after the clients stop. The work that they did after the measured period is
        // negligible.
        stats.usage.push(system.usage()?.since(&usage_before).per_call(latencies.len() as f64));
        stats.rounds.add(latencies, self.seconds);
        stats.calls_by_second.extend(counters.into_iter().map(AtomicU64::into_inner));
        Ok(())
    }
}

impl SystemStats {
    /// Returns the calls of the slowest second, as a percentage of the median second.
    fn slowest_second_percent(&self) -> u64 {
        let mut counts = self.calls_by_second.clone();
        counts.sort_unstable();
        counts.first().map_or(0, |slowest| 100 * slowest / counts[counts.len() / 2].max(1))
    }

    fn format_line(&self, case: &StateCase, cases: &SystemResults) -> String {
        let StateCase { op, clients, system } = case;
        let base = cases
            .get(&StateCase { system: shardloom::NAME, ..*case })
            .map_or(f64::NAN, |stats| stats.rounds.rate());
        format!(
            "{:<14} {clients:>4} clients  {system:<9} {:>8.0} /s  ({:>5.2} times as many by {})   p50 {:>7.2} ms   p99 {:>7.2} ms   slowest second {:>3}%   {}",
            op.name(),
            self.rounds.rate(),
            base / self.rounds.rate(),
            shardloom::NAME,
            self.rounds.latencies.quantile_ms(0.5),
            self.rounds.latencies.quantile_ms(0.99),
            self.slowest_second_percent(),
            ResourceUsage::median(&self.usage),
        )
    }

    fn to_json(&self, case: &StateCase) -> Value {
        let StateCase { op, clients, system } = case;
        json!({ "op": op.name(), "clients": clients, "system": system, "per_second": self.rounds.rate(), "rounds": self.rounds.rates,
                "p50_us": self.rounds.latencies.quantile_us(0.5),
                "p99_us": self.rounds.latencies.quantile_us(0.99),
                "calls_by_second": self.calls_by_second,
                "spent_per_call": ResourceUsage::median(&self.usage).to_json() })
    }
}
