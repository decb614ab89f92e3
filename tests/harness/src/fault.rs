//! Faults in a cluster's network, disks, power, files and clocks. Each is injected under load and then
//! healed.
//!
//! The tests inject each fault once, and `cargo xtask faults` injects them repeatedly.

use std::thread;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use shardloom_api::shards::ShardState;

use crate::capability::Capability;
use crate::cluster::{Cluster, EXIT_TIMEOUT};
use crate::damage::Damage;
use crate::disk_filler;
use crate::failing_sync::FailingSync;
use crate::mount::DiskKind;
use crate::namespaces::Cut;
use crate::network::Network;
use crate::options::ClusterOptions;
use crate::power;
use crate::sites::{self, Sites};
use crate::wait::until;
use crate::wrong_clock::WrongClock;

/// The packet loss rate of [`Fault::Loss`].
const LOSS_PERCENT: u8 = 10;
/// The size of a node's disk. It fits a few write-ahead log segments and the state several times over.
const DISK_BYTES: u64 = 256 << 20;
/// The free-space watermarks for a disk of that size.
const DISK_WATERMARKS: &str = "limits.disk_low_bytes=67108864,limits.disk_high_bytes=100663296";
/// The time allowed for a failover on a busy machine.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(40);
/// The successive clock offsets in seconds, and the duration of each.
const CLOCK_STEPS: [i64; 4] = [3, -7_200, -3, 7_200];
const CLOCK_STEP_DURATION: Duration = Duration::from_secs(2);
/// The documented exit code of a node whose write or fdatasync failed.
const EXIT_DISK_FAILED: i32 = 74;

/// A fault that can be injected into a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The victim is partitioned from the other nodes in both directions.
    Isolated,
    /// All packets from the victim to other nodes are dropped.
    Mute,
    /// All packets from other nodes to the victim are dropped.
    Deaf,
    /// Two followers are partitioned from each other, but both can reach the leader.
    PartialPartition,
    /// Two sites are partitioned, and the leader is in the one with fewer voters.
    TwoSites,
    /// Every node loses a fraction of the packets from other nodes.
    Loss,
    /// The victim's fdatasync fails.
    FailedSync,
    /// The victim's disk is full.
    FullDisk,
    /// All nodes lose power at the same instant.
    PowerCut,
    /// The victim's wall clock steps back and forth, by seconds and by hours.
    ClockSteps,
    /// The victim is killed, and its files are damaged.
    Damaged(Damage),
}

impl Fault {
    /// Returns whether the machine supports this fault. If not, prints the reason to stderr.
    pub fn is_supported(self) -> bool {
        let capabilities: &[Capability] = match self {
            Self::Isolated
            | Self::Mute
            | Self::Deaf
            | Self::PartialPartition
            | Self::TwoSites
            | Self::Loss => &[Capability::Namespaces],
            Self::FailedSync | Self::ClockSteps => &[Capability::Compiler],
            Self::FullDisk => &[Capability::Tmpfs],
            Self::PowerCut => &[Capability::Images],
            Self::Damaged(_) => &[],
        };
        Capability::all_available(capabilities)
    }

    /// Adjusts the cluster options so that this fault can be injected.
    pub fn configure(self, options: ClusterOptions) -> Result<ClusterOptions> {
        Ok(match self {
            // With three replicas, a majority would still be connected. With two partitioned replicas there
            // is no quorum, so the leader must move them.
            Self::PartialPartition => {
                ClusterOptions { network: Network::namespaces()?, replicas: 2, ..options }
            }
            Self::TwoSites => {
                ClusterOptions { network: Network::namespaces()?, nodes: sites::NODES, ..options }
            }
            Self::Isolated | Self::Mute | Self::Deaf | Self::Loss => {
                ClusterOptions { network: Network::namespaces()?, ..options }
            }
            Self::FullDisk => on_small_disks(options, DiskKind::Tmpfs { bytes: DISK_BYTES }),
            Self::PowerCut => on_small_disks(options, DiskKind::Ext4Image { bytes: DISK_BYTES }),
            Self::FailedSync | Self::ClockSteps | Self::Damaged(_) => options,
        })
    }

    /// Returns the nodes whose clients must get a reply to every call, even if it is late.
    pub fn unaffected_nodes(self, cluster: &Cluster, victim: usize) -> Result<Vec<usize>> {
        let leader = cluster.leader()?;
        let is_unaffected = |index: &usize| match self {
            Self::PartialPartition => *index == leader,
            Self::Loss | Self::PowerCut => true,
            _ => *index != victim,
        };
        Ok((0..cluster.size()).filter(is_unaffected).collect())
    }

    /// Returns whether calls through the unaffected nodes may fail as well.
    pub fn may_fail(self) -> bool {
        // Either the clients' own nodes go down, or some shards have most of their replicas in the other
        // site.
        matches!(self, Self::PowerCut | Self::TwoSites)
    }

    /// Prepares the victim before the load starts. Some faults need a library that is preloaded at startup.
    pub fn prepare(self, cluster: &mut Cluster, victim: usize) -> Result<()> {
        let environment = match self {
            Self::FailedSync => FailingSync::compile(cluster.directory())?.environment(),
            Self::ClockSteps => {
                WrongClock::for_node(cluster.node(victim)).environment(cluster.directory())?
            }
            _ => return Ok(()),
        };
        // Do not restart a node that already has the library. It may be the leader, and should stay the
        // leader.
        if cluster.node(victim).environment != environment {
            cluster.terminate(victim)?;
            cluster.node_mut(victim).environment = environment;
            cluster.restart(victim)?;
        }
        Ok(())
    }

    /// Injects the fault, waits for failover if one is required, and returns a description of the fault.
    pub fn inject(self, cluster: &mut Cluster, victim: usize, seed: u64) -> Result<String> {
        let id = cluster.id_of(victim)?;
        let other_nodes: Vec<usize> = (0..cluster.size()).filter(|index| *index != victim).collect();
        let one_way = |from, to| Cut::OneWay { from, to };
        let cuts: Vec<Cut> = match self {
            Self::Isolated => other_nodes.iter().flat_map(|second| Cut::between(victim, *second)).collect(),
            Self::Mute => other_nodes.iter().map(|second| one_way(victim, *second)).collect(),
            Self::Deaf => other_nodes.iter().map(|second| one_way(*second, victim)).collect(),
            Self::PartialPartition => {
                let leader = cluster.leader()?;
                let mut non_leaders = (0..cluster.size()).filter(|index| *index != leader);
                let (Some(first), Some(second)) = (non_leaders.next(), non_leaders.next()) else {
                    bail!("a partition between two nodes needs a third node")
                };
                Cut::between(first, second).into()
            }
            Self::TwoSites => Sites::split(cluster)?.cuts(),
            Self::Loss => (0..cluster.size()).map(|to| Cut::Loss { to, percent: LOSS_PERCENT }).collect(),
            Self::FailedSync => {
                FailingSync::in_directory(cluster.directory()).fail()?;
                let status = cluster.node_mut(victim).wait_for_exit(EXIT_TIMEOUT)?;
                ensure!(status.code() == Some(EXIT_DISK_FAILED), "the node exited with {status}");
                Vec::new()
            }
            Self::FullDisk => {
                disk_filler::fill(&cluster.node(victim).data_directory())?;
                Vec::new()
            }
            Self::PowerCut => {
                power::cut(cluster)?;
                Vec::new()
            }
            Self::ClockSteps => return step_clock(cluster, victim, seed),
            Self::Damaged(damage) => {
                cluster.kill(victim)?;
                wait_for_failover(cluster, other_nodes[0], &id)?;
                return damage.apply(&cluster.node(victim).data_directory(), seed);
            }
        };
        if !cuts.is_empty() {
            cluster.network().as_namespaces()?.cut(&cuts)?;
        }
        if matches!(self, Self::Isolated | Self::Mute | Self::Deaf | Self::FailedSync | Self::FullDisk) {
            wait_for_failover(cluster, other_nodes[0], &id)?;
        }
        Ok(format!("{self:?} {cuts:?}"))
    }

    /// Removes the fault without waiting for the cluster to recover. Fails if the fault had no effect.
    pub fn heal(self, cluster: &mut Cluster, victim: usize) -> Result<()> {
        match self {
            Self::Isolated
            | Self::Mute
            | Self::Deaf
            | Self::PartialPartition
            | Self::TwoSites
            | Self::Loss => cluster.network().as_namespaces()?.heal().map(drop),
            Self::FailedSync => {
                FailingSync::in_directory(cluster.directory()).heal()?;
                cluster.node_mut(victim).environment.clear();
                cluster.restart(victim)
            }
            Self::FullDisk => {
                // A full disk is not fatal. The node must keep running and recover without intervention.
                cluster.node_mut(victim).check_alive()?;
                disk_filler::free(&cluster.node(victim).data_directory())
            }
            Self::PowerCut => (0..cluster.size()).try_for_each(|index| cluster.restart(index)),
            Self::ClockSteps => WrongClock::for_node(cluster.node(victim)).set_offset(0),
            // The node must recover without intervention, whatever it has lost.
            Self::Damaged(_) => cluster.restart(victim),
        }
    }
}

/// Applies every clock step, starting with the one that the seed selects. The last offset stays in effect.
fn step_clock(cluster: &Cluster, victim: usize, seed: u64) -> Result<String> {
    let (clock, mut steps) = (WrongClock::for_node(cluster.node(victim)), CLOCK_STEPS);
    steps.rotate_left(seed as usize % CLOCK_STEPS.len());
    let role = if cluster.leader()? == victim { "the leader" } else { "a follower" };
    for seconds in steps {
        clock.set_offset(seconds)?;
        thread::sleep(CLOCK_STEP_DURATION);
    }
    Ok(format!("the clock of {role} was ahead by {steps:?} s"))
}

/// Also lowers the free-space watermarks. With the defaults, the disks would count as full from the start.
fn on_small_disks(mut options: ClusterOptions, disks: DiskKind) -> ClusterOptions {
    options.flags.extend(["--set", DISK_WATERMARKS].map(str::to_owned));
    ClusterOptions { disks, ..options }
}

/// Waits until node `observer` reports that the victim's shards are served by other nodes.
fn wait_for_failover(cluster: &Cluster, observer: usize, victim: &str) -> Result<()> {
    until("new owners", FAILOVER_TIMEOUT, || {
        for shard in cluster.shards(observer)? {
            let has_moved = shard.owner.as_deref().is_some_and(|owner| owner != victim);
            ensure!(has_moved && shard.state == ShardState::Served, "{shard:?}");
        }
        Ok(())
    })
}
