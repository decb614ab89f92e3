//! The kinds of fault, and how to inject them.

use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::ValueEnum;
use shardloom_harness::cluster::Cluster;
use shardloom_harness::damage::Damage;
use shardloom_harness::fault::Fault;
use shardloom_harness::sites::Sites;
use shardloom_harness::until;

use super::environment;

/// The cluster size, including the nodes that are not affected.
pub(super) const NODES: usize = 3;
/// The time that the load continues after a fault, before the next step.
const AFTER: Duration = Duration::from_secs(6);
/// How long a node stays paused.
const PAUSE_DURATION: Duration = Duration::from_secs(10);
/// The time that the cluster may take to recover.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(90);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum FaultKind {
    /// kill -9 of an owner that does not lead.
    KillOwner,
    /// kill -9 of the leader.
    KillLeader,
    /// kill -9 of the leader and another owner at once, both started again from their disks.
    KillBoth,
    /// An owner that does not lead is halted for ten seconds.
    HaltOwner,
    /// The leader is halted for ten seconds.
    HaltLeader,
    /// SIGTERM to a node, which is started again.
    Terminate,
    /// kill -9 of every node at once, all started again from their disks.
    KillAll,
    /// A node that does not lead and the others do not hear each other.
    CutOff,
    /// The leader and the others do not hear each other.
    CutOffLeader,
    /// Nobody hears a node that does not lead.
    Mute,
    /// A node that does not lead hears nobody.
    Deaf,
    /// Two nodes do not hear each other, but both hear the leader.
    TwoApart,
    /// Seven nodes on two sites that do not hear each other for a minute; the leader is on the one with fewer
    /// voters.
    TwoSites,
    /// Each node loses a tenth of the packets of the others.
    Loss,
    /// Packets between two followers are held past call deadlines and then delivered, in each direction and
    /// in both.
    Delay,
    /// The fdatasync of a node fails.
    FailedSync,
    /// The disk of a node is full.
    FullDisk,
    /// All nodes lose their power at one instant.
    PowerCut,
    /// The wall clock of a node steps back and forth, by seconds and by hours.
    ClockSteps,
    /// kill -9, and the last bytes of the write-ahead log are lost.
    TornTail,
    /// kill -9, and the newest file of the write-ahead log ends too soon.
    CutShort,
    /// kill -9, and behind the end of the write-ahead log lies garbage.
    Garbage,
    /// kill -9, and a bit of the write-ahead log turns over.
    BitInLog,
    /// kill -9, and a bit of the shards' state turns over.
    BitInState,
    /// kill -9, and the shards' state is deleted.
    NoState,
    /// kill -9, and everything is deleted but the node's identity.
    OnlyIdentity,
    /// Money is moved between accounts while nodes are hurt at random, and shards move.
    Bank,
    /// TypeScript classes, sockets and workflows run during random faults, shard moves and rollbacks.
    Classes,
}

impl FaultKind {
    /// Returns whether this machine can inject the fault. If not, prints the reason.
    pub(crate) fn is_supported(self) -> bool {
        self.fault().is_none_or(|fault| fault.is_supported())
    }

    /// Returns whether the simulator injects this fault too. `docs/design/faults.md` has its names for them.
    pub(crate) fn is_simulated(self) -> bool {
        match self {
            FaultKind::KillOwner
            | FaultKind::KillLeader
            | FaultKind::KillBoth
            | FaultKind::KillAll
            | FaultKind::HaltOwner
            | FaultKind::HaltLeader
            | FaultKind::Terminate
            | FaultKind::CutOff
            | FaultKind::CutOffLeader
            | FaultKind::TwoApart
            | FaultKind::Loss
            | FaultKind::Delay
            | FaultKind::FailedSync
            | FaultKind::ClockSteps
            | FaultKind::BitInLog
            | FaultKind::BitInState => true,
            FaultKind::FullDisk
            | FaultKind::PowerCut
            | FaultKind::TornTail
            | FaultKind::CutShort
            | FaultKind::Garbage
            | FaultKind::NoState
            | FaultKind::OnlyIdentity
            | FaultKind::Mute
            | FaultKind::Deaf
            | FaultKind::TwoSites
            | FaultKind::Bank
            | FaultKind::Classes => false,
        }
    }

    /// Returns whether calls through unaffected nodes may fail, which is only allowed if no majority remains.
    pub(super) fn may_fail(self) -> bool {
        matches!(self, FaultKind::KillBoth | FaultKind::KillAll | FaultKind::PowerCut | FaultKind::TwoSites)
    }

    /// Returns the affected nodes. `choice` selects among equivalent ones.
    pub(super) fn victims(self, cluster: &Cluster, choice: usize) -> Result<Vec<usize>> {
        let (leader, nodes) = (cluster.leader()?, cluster.size());
        let non_leader = (leader + 1 + choice % (nodes - 1)) % nodes;
        Ok(match self {
            FaultKind::KillLeader | FaultKind::HaltLeader | FaultKind::CutOffLeader => vec![leader],
            FaultKind::KillBoth => vec![leader, non_leader],
            FaultKind::KillAll | FaultKind::PowerCut => (0..nodes).collect(),
            FaultKind::TwoApart | FaultKind::Delay => (0..nodes).filter(|index| *index != leader).collect(),
            FaultKind::TwoSites => Sites::split(cluster)?.smaller,
            FaultKind::Loss => Vec::new(),
            FaultKind::ClockSteps if choice.is_multiple_of(2) => vec![leader],
            _ => vec![non_leader],
        })
    }

    /// Injects the fault and recovers the nodes. Returns any details that the kind does not imply.
    pub(super) fn inject(self, cluster: &mut Cluster, victims: &[usize], seed: u64) -> Result<String> {
        if let Some(fault) = self.fault() {
            return environment::inject(fault, cluster, victims, seed);
        }
        self.signal(cluster, victims).map(|()| String::new())
    }

    /// Returns the harness fault, if this kind is more than a signal.
    pub(super) fn fault(self) -> Option<Fault> {
        Some(match self {
            FaultKind::CutOff | FaultKind::CutOffLeader => Fault::Isolated,
            FaultKind::Mute => Fault::Mute,
            FaultKind::Deaf => Fault::Deaf,
            FaultKind::TwoApart => Fault::PartialPartition,
            FaultKind::TwoSites => Fault::TwoSites,
            FaultKind::Loss => Fault::Loss,
            FaultKind::FailedSync => Fault::FailedSync,
            FaultKind::FullDisk => Fault::FullDisk,
            FaultKind::PowerCut => Fault::PowerCut,
            FaultKind::ClockSteps => Fault::ClockSteps,
            FaultKind::TornTail => Fault::Damaged(Damage::TornTail),
            FaultKind::CutShort => Fault::Damaged(Damage::Truncated),
            FaultKind::Garbage => Fault::Damaged(Damage::Garbage),
            FaultKind::BitInLog => Fault::Damaged(Damage::BitInLog),
            FaultKind::BitInState => Fault::Damaged(Damage::BitInState),
            FaultKind::NoState => Fault::Damaged(Damage::NoState),
            FaultKind::OnlyIdentity => Fault::Damaged(Damage::OnlyIdentity),
            FaultKind::KillOwner
            | FaultKind::KillLeader
            | FaultKind::KillBoth
            | FaultKind::HaltOwner
            | FaultKind::HaltLeader
            | FaultKind::Terminate
            | FaultKind::KillAll
            | FaultKind::Delay
            | FaultKind::Bank
            | FaultKind::Classes => return None,
        })
    }

    /// Injects a signal-based fault and recovers the nodes.
    pub(super) fn signal(self, cluster: &mut Cluster, victims: &[usize]) -> Result<()> {
        match self {
            FaultKind::KillOwner | FaultKind::KillLeader => kill(cluster, victims, AFTER),
            FaultKind::KillBoth | FaultKind::KillAll => kill(cluster, victims, Duration::ZERO),
            FaultKind::HaltOwner | FaultKind::HaltLeader => pause(cluster, victims),
            FaultKind::Terminate => terminate(cluster, victims),
            // A sequence uses other kinds for its faults, and harness faults are not signals.
            _ => Ok(()),
        }
    }
}

fn kill(cluster: &mut Cluster, victims: &[usize], downtime: Duration) -> Result<()> {
    victims.iter().try_for_each(|victim| cluster.kill(*victim))?;
    thread::sleep(downtime);
    victims.iter().try_for_each(|victim| cluster.restart(*victim))
}

fn pause(cluster: &mut Cluster, victims: &[usize]) -> Result<()> {
    victims.iter().try_for_each(|victim| cluster.pause(*victim))?;
    thread::sleep(PAUSE_DURATION);
    victims.iter().try_for_each(|victim| cluster.resume(*victim))
}

fn terminate(cluster: &mut Cluster, victims: &[usize]) -> Result<()> {
    victims.iter().try_for_each(|victim| cluster.terminate(*victim))?;
    victims.iter().try_for_each(|victim| cluster.restart(*victim))
}

/// Waits until all nodes are live and own shards, and no shard is moving.
pub(super) fn wait_until_healthy(cluster: &mut Cluster) -> Result<()> {
    cluster.wait_for_members(cluster.size(), RECOVERY_TIMEOUT)?;
    until("shards on every node", RECOVERY_TIMEOUT, || {
        let nodes = cluster.status(cluster.first_running()?)?.nodes;
        ensure!(nodes.iter().all(|node| node.shards_owned > 0), "{nodes:?}");
        Ok(())
    })?;
    cluster.wait_until_settled(RECOVERY_TIMEOUT)
}
