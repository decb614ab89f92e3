//! A process-wide limit on guest memory. Each instance has its own limit, but thousands of instances could
//! still exhaust the machine's memory, and the kernel would then kill the node.
//!
//! A reservation that does not fit evicts idle instances, oldest first.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::resident_memory::private_bytes;
use crate::slots::{are_slots_low, has_spare_slots};

/// An instance shares its initial memory with the others of its component, and copies only the pages that it
/// writes. That memory therefore counts a quarter, but at least this much. The floor also covers the shared
/// pages, which the resident set size counts again for each instance.
pub const INSTANCE_BYTES_MIN: u64 = 1408 << 10;
/// The reciprocal of the fraction of the limit that is freed before an instance starts, so that few guests
/// have to wait for an eviction when they grow.
const HEADROOM_DIVISOR: u64 = 16;
/// The reciprocal of the fraction of the idle instances to evict at once, because each search visits all.
const BATCH_DIVISOR: usize = 32;
/// While instances are being released, guests may exceed the limit by an eighth, or by this much. Saving
/// their work takes memory too.
const OVERDRAFT_BYTES_MIN: u64 = 32 << 20;
/// The node's own memory is expected to stay below half of the guests' limit, or below this.
const NODE_BYTES_MIN: u64 = 256 << 20;
/// The longest wait of a new instance for others to save their work and be released.
const RELEASE_WAIT_MAX: Duration = Duration::from_secs(2);
/// The interval at which it checks for free memory meanwhile.
const RELEASE_POLL_INTERVAL: Duration = Duration::from_millis(5);

static MEMORY: GuestMemory = GuestMemory::new(u64::MAX);

/// An owner of instances that run no call.
pub trait IdleInstances: Send + Sync {
    /// Whether the instances count against the half of stateless guests.
    fn are_stateless(&self) -> bool;

    /// Adds the time of last use of each instance that can be dropped at once.
    fn list(&self, times: &mut Vec<Instant>);

    /// Drops those of them that were last used at or before `time`.
    fn drop_until(&self, time: Instant);

    /// Starts to release the oldest of the other instances, such as those with pending work. Returns false if
    /// there is none.
    fn release_others(&self) -> bool;
}

/// The result of a search for memory.
#[derive(Debug, PartialEq, Eq)]
enum Eviction {
    Fits,
    /// Some instances will go soon.
    Pending,
    /// Running calls hold the memory.
    Exhausted,
}

struct GuestMemory {
    bytes_max: AtomicU64,
    used_bytes: AtomicU64,
    /// The part of `used_bytes` that stateless guests hold. They get half of the limit, so that the objects
    /// that they call have memory.
    stateless_bytes: AtomicU64,
    /// The initial memory that `used_bytes` leaves out.
    shared_bytes: AtomicU64,
    /// The part of `shared_bytes` that guests have written, estimated from the process's memory.
    copied_bytes: AtomicU64,
    /// Locked for the length of an eviction.
    owners: Mutex<Vec<Weak<dyn IdleInstances>>>,
}

/// Sets the limit on the total memory of all guests in this process.
pub fn set_memory_limit(bytes: u64) {
    MEMORY.bytes_max.store(bytes, Ordering::Relaxed);
    crate::buffer_budget::set_from_guest_memory(bytes);
}

/// Returns the memory that counts against the limit.
pub fn guest_memory_bytes() -> u64 {
    MEMORY.used_bytes.load(Ordering::Relaxed) + MEMORY.copied_bytes.load(Ordering::Relaxed)
}

/// Makes instances evictable for as long as their owner exists.
pub fn register_idle_instances(owner: &Arc<impl IdleInstances + 'static>) {
    let mut owners = MEMORY.owners.lock();
    owners.retain(|owner| owner.strong_count() > 0);
    owners.push(Arc::<_>::downgrade(owner) as _);
}

/// Evicts idle instances if little memory is free. Call it periodically, because guests also use more memory
/// by writing to it.
pub fn restore_memory_headroom() {
    MEMORY.restore_headroom(false);
}

/// Returns whether guests use less than half of the memory limit and of the memory mappings, so that optional
/// instances leave enough for the others.
pub fn has_spare_guest_memory() -> bool {
    guest_memory_bytes() < MEMORY.bytes_max.load(Ordering::Relaxed) / 2 && has_spare_slots()
}

/// Frees memory and mappings for a new instance.
pub(crate) async fn make_room(is_stateless: bool) {
    let end = tokio::time::Instant::now() + RELEASE_WAIT_MAX;
    while MEMORY.restore_headroom(is_stateless) == Eviction::Pending
        && MEMORY.free_bytes(is_stateless) < MEMORY.headroom_bytes() / 2
        && tokio::time::Instant::now() < end
    {
        tokio::time::sleep(RELEASE_POLL_INTERVAL).await;
    }
}

impl GuestMemory {
    const fn new(bytes_max: u64) -> GuestMemory {
        GuestMemory {
            bytes_max: AtomicU64::new(bytes_max),
            used_bytes: AtomicU64::new(0),
            stateless_bytes: AtomicU64::new(0),
            shared_bytes: AtomicU64::new(0),
            copied_bytes: AtomicU64::new(0),
            owners: Mutex::new(Vec::new()),
        }
    }

    fn headroom_bytes(&self) -> u64 {
        self.bytes_max.load(Ordering::Relaxed) / HEADROOM_DIVISOR
    }

    fn usable_bytes(&self) -> u64 {
        self.bytes_max.load(Ordering::Relaxed).saturating_sub(self.copied_bytes.load(Ordering::Relaxed))
    }

    fn free_stateless_bytes(&self) -> u64 {
        let bytes_max = self.bytes_max.load(Ordering::Relaxed) / 2;
        bytes_max.saturating_sub(self.stateless_bytes.load(Ordering::Relaxed))
    }

    fn free_bytes(&self, is_stateless: bool) -> u64 {
        let free_bytes = self.usable_bytes().saturating_sub(self.used_bytes.load(Ordering::Relaxed));
        if is_stateless { free_bytes.min(self.free_stateless_bytes()) } else { free_bytes }
    }

    /// Counts initial memory in full to the extent that the process is larger than expected.
    fn measure_copies(&self) {
        let [bytes_max, used, shared] = [&self.bytes_max, &self.used_bytes, &self.shared_bytes]
            .map(|bytes| bytes.load(Ordering::Relaxed));
        let expected = used.saturating_add((bytes_max / 2).max(NODE_BYTES_MIN));
        let excess = match used + shared > bytes_max {
            true => private_bytes().map_or(shared, |bytes| bytes.saturating_sub(expected)),
            false => 0,
        };
        self.copied_bytes.store(excess.min(shared), Ordering::Relaxed);
    }

    fn restore_headroom(&self, is_stateless: bool) -> Eviction {
        self.measure_copies();
        match self.free_bytes(is_stateless) >= self.headroom_bytes() && !are_slots_low() {
            true => Eviction::Fits,
            false => self.evict(is_stateless, self.headroom_bytes()),
        }
    }

    /// Drops idle instances until `bytes` are free. It must not run inside a guest.
    fn evict(&self, is_stateless: bool, bytes: u64) -> Eviction {
        let registered = self.owners.lock();
        let owners = Vec::from_iter(registered.iter().filter_map(Weak::upgrade));
        loop {
            self.measure_copies();
            let is_share_full = is_stateless && self.free_stateless_bytes() < bytes;
            if !is_share_full && self.free_bytes(false) >= bytes && !are_slots_low() {
                return Eviction::Fits;
            }
            let owners = owners.iter().filter(|owner| !is_share_full || owner.are_stateless());
            let mut times = Vec::new();
            owners.clone().for_each(|owner| owner.list(&mut times));
            if times.is_empty() {
                let releasing_count = owners.filter(|owner| owner.release_others()).count();
                return if releasing_count > 0 { Eviction::Pending } else { Eviction::Exhausted };
            }
            let last_index = times.len() / BATCH_DIVISOR;
            let last = *times.select_nth_unstable(last_index).1;
            owners.for_each(|owner| owner.drop_until(last));
        }
    }

    /// Counts `bytes` if they fit. Otherwise returns the limit that they would exceed.
    fn try_add(&self, is_stateless: bool, bytes: u64, may_overdraw: bool) -> Result<(), u64> {
        let add = |total: &AtomicU64, max: u64| {
            let sum = |used: u64| used.checked_add(bytes).filter(|used| *used <= max);
            total.try_update(Ordering::Relaxed, Ordering::Relaxed, sum).is_ok()
        };
        let bytes_max = self.bytes_max.load(Ordering::Relaxed);
        let overdraft = if may_overdraw { (bytes_max / 8).max(OVERDRAFT_BYTES_MIN) } else { 0 };
        if !add(&self.used_bytes, self.usable_bytes().saturating_add(overdraft)) {
            return Err(bytes_max);
        }
        if is_stateless && !add(&self.stateless_bytes, bytes_max / 2) {
            self.used_bytes.fetch_sub(bytes, Ordering::Relaxed);
            return Err(bytes_max / 2);
        }
        Ok(())
    }
}

/// One instance's part of the memory. It is released on drop.
pub(crate) struct MemoryReservation {
    memory: &'static GuestMemory,
    is_stateless: bool,
    bytes: u64,
    shared_bytes: u64,
}

impl Default for MemoryReservation {
    fn default() -> MemoryReservation {
        MemoryReservation::new(false)
    }
}

impl MemoryReservation {
    pub(crate) fn new(is_stateless: bool) -> MemoryReservation {
        MemoryReservation { memory: &MEMORY, is_stateless, bytes: 0, shared_bytes: 0 }
    }

    pub(crate) fn is_stateless(&self) -> bool {
        self.is_stateless
    }

    /// Returns an empty reservation that counts against the same limits.
    pub(crate) fn sibling(&self) -> MemoryReservation {
        MemoryReservation { bytes: 0, shared_bytes: 0, ..*self }
    }

    /// Reserves `bytes` more. If running calls hold too much, returns the limit as the error.
    pub(crate) fn grow(&mut self, bytes: u64) -> Result<(), u64> {
        let MemoryReservation { memory, is_stateless, .. } = *self;
        while let Err(bytes_max) = memory.try_add(is_stateless, bytes, false) {
            if bytes > bytes_max {
                return Err(bytes_max);
            }
            // A guest may be running on this thread, and wasmtime cannot unwind another one inside it.
            let eviction = std::thread::scope(|scope| {
                let thread =
                    std::thread::Builder::new().spawn_scoped(scope, || memory.evict(is_stateless, bytes));
                thread.ok()?.join().ok()
            });
            if eviction != Some(Eviction::Fits) {
                memory.try_add(is_stateless, bytes, eviction == Some(Eviction::Pending))?;
                break;
            }
        }
        self.bytes += bytes;
        Ok(())
    }

    /// Like [`Self::grow`], for the initial size of a linear memory.
    pub(crate) fn add_initial(&mut self, bytes: u64) -> Result<(), u64> {
        let counted_bytes = (bytes / 4).max(bytes.min(INSTANCE_BYTES_MIN));
        self.grow(counted_bytes)?;
        self.shared_bytes += bytes - counted_bytes;
        self.memory.shared_bytes.fetch_add(bytes - counted_bytes, Ordering::Relaxed);
        Ok(())
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.memory.used_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        self.memory.shared_bytes.fetch_sub(self.shared_bytes, Ordering::Relaxed);
        if self.is_stateless {
            self.memory.stateless_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests;
