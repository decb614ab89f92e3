//! The memory that all simulated processes share.
//!
//! It starts as zeros, which is a valid value of every field and means "no fault". Only the thread whose turn
//! it is accesses the cells, so they need no lock. Times are in nanoseconds since the start of the run.

use std::cell::Cell;
use std::ptr;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicPtr, AtomicU32, AtomicU64, Ordering};

use libc::{c_int, pid_t};

use crate::random::{Generator, RunningHash};

/// The most machines in a run. A scenario has up to five nodes, and may replace them.
pub const MACHINES_MAX: usize = 12;
/// The most threads in all processes. A node has about 20, and more while its disk hangs.
pub(crate) const THREADS_MAX: usize = 2048;
/// The most datagrams in flight. Further ones are dropped, as by a router with a full queue.
pub(crate) const PACKETS_MAX: usize = 8192;
/// The size of the largest IP packet. Unused pages take no memory.
pub(crate) const PACKET_BYTES_MAX: usize = 1 << 16;
/// The unit in which a disk writes atomically, and in which it fails.
pub const SECTOR_BYTES: u64 = 512;
/// A deadline that never passes.
pub(crate) const NEVER: u64 = u64::MAX;
pub(crate) const MICROSECOND: u64 = 1_000;
pub const MILLISECOND: u64 = 1_000_000;
pub const SECOND: u64 = 1_000_000_000;

pub(crate) static WORLD: AtomicPtr<World> = AtomicPtr::new(ptr::null_mut());

/// Returns the world of this process.
///
/// # Panics
/// Outside a simulation.
pub fn world() -> &'static World {
    // SAFETY: the pointer is null, or refers to a mapping that is never removed.
    unsafe { WORLD.load(Ordering::Relaxed).as_ref() }.expect("this process is not simulated")
}

/// The state of a run.
pub struct World {
    pub now: Cell<u64>,
    pub machines: [Machine; MACHINES_MAX],
    /// Indexed by the sending machine, and then by the receiving one.
    pub links: [[Link; MACHINES_MAX]; MACHINES_MAX],
    pub timing: Cell<Timing>,
    pub hashes: Hashes,
    pub switches: AtomicU64,
    /// Syncs that do nothing, to test that the scenarios notice.
    pub ignored_syncs: Cell<SyncTarget>,
    /// Set if a process was started outside the simulation, which changes later process IDs.
    pub disturbed: AtomicBool,
    effects: [Cell<u64>; Effect::COUNT],
    /// Decides the schedule and the faults.
    pub(crate) random: Generator,
    /// Supplies the processes' random bytes.
    pub(crate) entropy: Generator,
    /// The process whose thread has the turn.
    pub(crate) running_process: AtomicI32,
    /// The process and kernel ID of a thread that has ended its last turn, but may not have exited yet.
    pub(crate) exiting_thread: Cell<(pid_t, pid_t)>,
    pub(crate) threads_used: Cell<usize>,
    pub(crate) threads: [Thread; THREADS_MAX],
    pub(crate) packets: Packets,
    pub(crate) ports_used: Cell<u16>,
}

impl World {
    /// Returns how often a fault has had this effect.
    pub fn effects(&self, effect: Effect) -> u64 {
        self.effects[effect as usize].get()
    }

    pub fn count(&self, effect: Effect) {
        self.effects[effect as usize].update(|count| count + 1);
    }

    /// Advances the clock, and returns the new time.
    pub(crate) fn advance(&self, span: u64) -> u64 {
        self.now.update(|now| now + span);
        self.now.get()
    }

    pub(crate) fn used_threads(&self) -> &[Thread] {
        &self.threads[..self.threads_used.get()]
    }

    pub(crate) fn threads_of(&self, process: pid_t) -> impl Iterator<Item = &Thread> {
        self.used_threads().iter().filter(move |thread| thread.process.get() == process)
    }
}

/// The speed of healthy hardware.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    pub packet_latency: u64,
    /// The longest sync.
    pub sync_latency: u64,
    /// One in this many wakeups stalls the waking thread, as a busy CPU would.
    pub stall_one_in: u64,
    /// One in this many file reads misses the page cache.
    pub cold_read_one_in: u64,
    /// The share of its time for which the kernel reports that a thread has waited for a CPU.
    pub cpu_wait_percent: u64,
}

/// Two runs of one seed have equal hashes.
pub struct Hashes {
    pub schedule: RunningHash,
    pub packets: RunningHash,
    /// All bytes on TCP connections.
    pub replies: RunningHash,
    pub logs: RunningHash,
}

/// The clocks and the disk of a node.
pub struct Machine {
    /// The monotonic clock counts from here.
    pub booted_at: Cell<u64>,
    pub wall_clock_offset: Cell<i64>,
    /// The longest additional time of a sync.
    pub sync_delay: Cell<u64>,
    pub syncs_hang: Cell<bool>,
    pub syncs_fail: Cell<bool>,
    /// Counts down the syncs outside the write-ahead log. The process is paused before the last of them.
    pub syncs_until_pause: Cell<u64>,
    /// Reads of this sector fail until it is overwritten.
    pub unreadable_sector: Cell<Sector>,
    /// Reads of this sector are counted until it is overwritten.
    pub corrupt_sector: Cell<Sector>,
}

/// A sector of a file. No file has the default inode.
#[derive(Clone, Copy, Default)]
pub struct Sector {
    pub inode: u64,
    pub index: u64,
}

/// One direction between two machines.
pub struct Link {
    pub is_cut: Cell<bool>,
    pub loss_one_in: Cell<u64>,
    pub duplicate_one_in: Cell<u64>,
    /// The delay of every packet. Unlike the faults, it outlasts a repair.
    pub distance: Cell<u64>,
    /// The longest additional delay. It differs for each packet, so packets overtake each other.
    pub jitter: Cell<u64>,
    /// No packet that is sent from now on arrives before this time.
    pub held_until: Cell<u64>,
}

/// An observable consequence of a fault.
#[derive(Clone, Copy, Debug)]
pub enum Effect {
    ConnectionRefused,
    DeadlineMissed,
    PacketCut,
    PacketLost,
    PacketDuplicated,
    PacketDelayed,
    PacketHeld,
    WrongTimeRead,
    SyncDelayed,
    SyncHung,
    SyncFailed,
    ChangeUndone,
    DiskReportedFull,
    ReadFailed,
    CorruptionRead,
}

impl Effect {
    const COUNT: usize = Effect::CorruptionRead as usize + 1;
}

/// A kind of file that a node syncs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum SyncTarget {
    Nothing = 0,
    Log,
    Table,
    Manifest,
    StateDirectory,
    Other,
}

pub(crate) struct Thread {
    /// 0 if the slot is free.
    pub(crate) process: Cell<pid_t>,
    /// The thread is runnable from this time.
    pub(crate) deadline: Cell<u64>,
    /// The event that ends the wait early.
    pub(crate) event: Cell<Event>,
    pub(crate) paused: Cell<bool>,
    /// The signal that the thread raises in its next turn, or 0.
    pub(crate) signal: Cell<c_int>,
    pub(crate) cpu_time: Cell<u64>,
    pub(crate) handle: Cell<usize>,
    /// A futex that is set to give this thread the turn.
    pub(crate) turn: AtomicU32,
    /// A futex that the first thread of a process sets once its program is loaded.
    pub(crate) attached: AtomicU32,
}

/// An event for which a thread can wait.
#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Event {
    None = 0,
    Futex(usize),
    Io,
    ThreadExit(usize),
    ProcessExit,
}

/// The datagrams in flight.
pub(crate) struct Packets {
    /// Later slots are free.
    pub(crate) used: Cell<usize>,
    /// No packet arrives earlier.
    pub(crate) next_arrival: Cell<u64>,
    pub(crate) slots: [Cell<PacketSlot>; PACKETS_MAX],
    pub(crate) buffers: [[Cell<u8>; PACKET_BYTES_MAX]; PACKETS_MAX],
}

#[derive(Clone, Copy, Default)]
pub(crate) struct PacketSlot {
    /// 0 if the slot is free.
    pub(crate) length: usize,
    pub(crate) sent_at: u64,
    pub(crate) arrives_at: u64,
}
