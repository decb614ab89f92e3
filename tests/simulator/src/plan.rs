//! The inputs of a run. Together with the binaries, they determine everything that happens in it.

use std::fmt;
use std::time::Duration;

use clap::{Args, ValueEnum};
use serde::{Deserialize, Serialize};
use shardloom_harness::random::Random;

/// Long enough for about five faults, and for two flushes of each shard.
const DEFAULT_SECONDS: u64 = 30;
/// The harness's loads use lower random streams.
const FIRST_STREAM: u64 = 10_000;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    pub(crate) scenario: Scenario,
    pub(crate) options: RunOptions,
}

#[derive(Args, Clone, Serialize, Deserialize)]
pub(crate) struct RunOptions {
    /// Simulated seconds of faults in each run.
    #[arg(long, default_value_t = DEFAULT_SECONDS, value_parser = clap::value_parser!(u64).range(1..=600))]
    pub(crate) seconds: u64,
    /// Inject only these kinds of fault. By default, each seed picks some.
    #[arg(long = "fault", value_name = "KINDS", value_delimiter = ',')]
    pub(crate) faults: Vec<FaultKind>,
    /// Plant a bug, and fail unless a seed finds it. All but the syncs need a test build.
    #[arg(long, value_name = "BUG")]
    pub(crate) mutation: Option<Mutation>,
    /// The nodes' log filter, as in SHARDLOOM_LOG. Another filter gives another schedule.
    #[arg(long, value_name = "FILTER")]
    pub(crate) log: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
pub(crate) enum Scenario {
    /// Calls are linearizable, and none starts after its reply
    Calls,
    /// Messages and timers execute exactly once
    Messages,
    /// SQL results match a model, and restore points keep their contents
    Sql,
    /// Admin commands lose only the writes that they are meant to delete
    Admin,
    /// Every ready node serves every key during a fault that `status` promises to survive
    Liveness,
    /// The manual's procedures lose no acknowledged write
    Procedures,
    /// Machines with one command line never form two clusters
    Bootstrap,
    /// A restore or conversion that dies with its directory leaves the old rows or the new ones
    Replacement,
    /// Every node runs one whole release of an application, whichever command or node dies
    Releases,
    /// A write within a region does not wait for a distant one, and a region without the voters stops
    Regions,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
pub(crate) enum FaultKind {
    Kill,
    Terminate,
    Pause,
    Replace,
    Partition,
    Cut,
    OneWayCut,
    Loss,
    Duplication,
    Jitter,
    Hold,
    ClockStep,
    SlowSync,
    HungSync,
    FailedSync,
    PowerCut,
    Blackout,
    FullDisk,
    BadSector,
    FlippedBit,
}

#[derive(Clone, Copy, ValueEnum, Serialize, Deserialize)]
pub(crate) enum Mutation {
    EpochCheck,
    EarlyReply,
    EarlyAck,
    TimerRefire,
    ReshardDrain,
    ReshardPause,
    ReshardRetry,
    LogSync,
    TableSync,
    ManifestSync,
    DirectorySync,
}

/// The independent sequences of random numbers in a run.
pub(crate) enum Stream {
    Timing,
    Faults,
    Scenario,
    Reshards,
}

impl Plan {
    pub(crate) fn random(&self, stream: Stream) -> Random {
        Random::new(self.seed, FIRST_STREAM + stream as u64)
    }

    pub(crate) fn duration(&self) -> Duration {
        Duration::from_secs(self.options.seconds)
    }
}

/// Formats the options that replay the run.
impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RunOptions { seconds, faults, mutation, log } = &self.options;
        write!(f, "--seed {} --scenario {}", self.seed, name(&self.scenario))?;
        if *seconds != DEFAULT_SECONDS {
            write!(f, " --seconds {seconds}")?;
        }
        faults.iter().try_for_each(|kind| write!(f, " --fault {}", name(kind)))?;
        mutation.iter().try_for_each(|bug| write!(f, " --mutation {}", name(bug)))?;
        log.iter().try_for_each(|filter| write!(f, " --log '{filter}'"))
    }
}

impl Scenario {
    pub(crate) fn promise(self) -> String {
        self.to_possible_value()
            .and_then(|value| value.get_help().map(ToString::to_string))
            .unwrap_or_default()
    }
}

/// Returns a value's name on the command line.
pub(crate) fn name(value: &impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}
