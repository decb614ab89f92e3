//! The mechanisms of the faults. [`crate::nemesis`] decides when and where they strike.

pub(crate) mod disks;
pub(crate) mod links;

use std::thread;
use std::time::Duration;

use shardloom_harness::random::Random;
use shardloom_preload::world::Effect;

use crate::plan::FaultKind;

impl FaultKind {
    /// Returns the event that proves that the fault has reached a node or a client.
    pub(crate) fn effect(self) -> Effect {
        match self {
            Self::Kill | Self::Terminate | Self::Replace => Effect::ConnectionRefused,
            Self::Pause => Effect::DeadlineMissed,
            Self::Partition | Self::Cut | Self::OneWayCut => Effect::PacketCut,
            Self::Loss => Effect::PacketLost,
            Self::Duplication => Effect::PacketDuplicated,
            Self::Jitter => Effect::PacketDelayed,
            Self::Hold => Effect::PacketHeld,
            Self::ClockStep => Effect::WrongTimeRead,
            Self::SlowSync => Effect::SyncDelayed,
            Self::HungSync => Effect::SyncHung,
            Self::FailedSync => Effect::SyncFailed,
            Self::PowerCut | Self::Blackout => Effect::ChangeUndone,
            Self::FullDisk => Effect::DiskReportedFull,
            Self::BadSector => Effect::ReadFailed,
            Self::FlippedBit => Effect::CorruptionRead,
        }
    }
}

/// Sleeps for a random time. Half of the times are much shorter than the maximum, to hit narrow windows.
pub(crate) fn sleep_up_to(random: &mut Random, max: Duration) {
    let max = max / *random.pick(&[1, 1, 4, 32]);
    thread::sleep(Duration::from_micros(random.below(max.as_micros() as usize) as u64));
}
