//! Simulates whole clusters of node and leader cores under seeded fault schedules.

mod client;
mod clock_freeze;
mod control_log;
mod disk;
mod faults;
mod node;
mod oracle;
mod queue;
mod raft;
mod retries;
mod scripted;
mod shell;
mod simulation;
mod tolerance;
mod voters;

pub use oracle::Violation;
pub use scripted::ScriptedCluster;
pub use simulation::ClusterSimulation;
pub use tolerance::{Coverage, run_failures};

use crate::random::Random;
use crate::rules::RuleSet;

/// What goes wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Mix {
    /// Everything.
    All,
    /// Elections, moves, nodes that apply late, and appends that fill the send window.
    Laggards,
    /// Crashes, and disks that are lost.
    Disks,
    /// Everything, and replies that are lost: clients ask again, of shards that remember few requests.
    Doubts,
    /// Two sites that do not hear each other, again and again, while voters change. Some nodes do not vote.
    Sites,
    /// Nodes that are set to leases and heartbeats of different lengths, and to others when they start again,
    /// during an upgrade from format level 2.
    Leases,
    /// Machines whose clocks stand still while they are paused; the wall clock is right again when they go
    /// on.
    Standstills,
    /// A node that comes back with an older copy of its disk, which is found out.
    OldDisk,
    /// The same, and nobody notices. This is no promise that is kept: it shows what noticing is for.
    OldDiskUnnoticed,
    /// Crashes, large appends, and states that are damaged on one disk of a shard at a time.
    Damage,
}

/// The parameters of a run.
#[derive(Clone, Copy, Debug)]
pub struct SimulationConfig {
    /// The rules in force.
    pub rules: RuleSet,
    /// The kinds of fault to inject.
    pub mix: Mix,
    /// The initial number of nodes.
    pub nodes: u64,
    /// The initial number of voters.
    pub voters: u64,
    pub shards: u32,
    /// Replicas per shard.
    pub replicas: u8,
    /// The message loss rate, per thousand.
    pub loss_permille: u64,
    /// The mean interval between faults.
    pub fault_every_ms: u64,
    /// The mean interval between client calls.
    pub call_every_ms: u64,
    /// The duration of the fault phase.
    pub storm_ms: u64,
    /// The time allowed after the fault phase until all shards are served.
    pub recovery_ms: u64,
}

impl SimulationConfig {
    /// Derives the parameters from a seed.
    pub fn from_seed(rules: RuleSet, seed: u64) -> SimulationConfig {
        let mut random = Random::new(seed.wrapping_mul(0x9E37_79B9) ^ 0x5E7);
        let nodes = random.range(3, 5);
        SimulationConfig {
            rules,
            mix: Mix::All,
            nodes,
            voters: nodes,
            shards: random.range(1, 8) as u32,
            replicas: *random.pick(&[3, 3, 3, 3, 2, 1, 5]).min(&(nodes as u8)),
            loss_permille: *random.pick(&[0, 10, 50]),
            fault_every_ms: *random.pick(&[200, 500, 1000]),
            call_every_ms: *random.pick(&[3, 10]),
            storm_ms: random.range(6_000, 15_000),
            recovery_ms: 30_000,
        }
    }
}

/// The statistics of a run that found no violation.
#[derive(Clone, Copy, Debug)]
pub struct RunStats {
    /// The time from the last fault until all shards were served.
    pub recovered_ms: u64,
    /// The number of simulated events.
    pub events: u64,
    /// The numbers of write replies and read replies that the oracle checked.
    pub replies: (u64, u64),
}

/// Runs one seed with the given fault mix.
pub fn run_mix(rules: RuleSet, mix: Mix, seed: u64, trace: bool) -> Result<RunStats, Violation> {
    let setup = SimulationConfig {
        mix,
        fault_every_ms: 150,
        replicas: 3,
        ..SimulationConfig::from_seed(rules, seed)
    };
    let setup = match mix {
        // Enough time for a cut-off leader to change the voters, and for the others to elect another.
        Mix::Sites => {
            SimulationConfig { nodes: 7, voters: 5, fault_every_ms: 1500, storm_ms: 15_000, ..setup }
        }
        Mix::Leases | Mix::Standstills => SimulationConfig { fault_every_ms: 500, ..setup },
        _ => setup,
    };
    ClusterSimulation::new(setup, seed, trace).run()
}

/// Runs one seed with all kinds of fault.
pub fn run(rules: RuleSet, seed: u64, trace: bool) -> Result<RunStats, Violation> {
    ClusterSimulation::new(SimulationConfig::from_seed(rules, seed), seed, trace).run()
}
