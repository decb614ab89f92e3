//! A process-wide limit on guest memory. Each instance has its own limit, but thousands of instances could
//! still exhaust the machine's memory, and the kernel would then kill the node.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::slots::{are_slots_low, has_spare_slots};

static PROCESS_POOL: MemoryPool =
    MemoryPool { used_bytes: AtomicU64::new(0), bytes_max: AtomicU64::new(u64::MAX) };

/// Stateless guests also count against this pool of half the size, so that the objects they call have memory.
static STATELESS_POOL: MemoryPool =
    MemoryPool { used_bytes: AtomicU64::new(0), bytes_max: AtomicU64::new(u64::MAX) };

#[derive(Debug)]
struct MemoryPool {
    used_bytes: AtomicU64,
    bytes_max: AtomicU64,
}

/// Sets the limit on the total linear memory of all guests in this process.
pub fn set_memory_limit(bytes: u64) {
    PROCESS_POOL.bytes_max.store(bytes, Ordering::Relaxed);
    STATELESS_POOL.bytes_max.store(bytes / 2, Ordering::Relaxed);
    crate::buffer_budget::set_from_guest_memory(bytes);
}

/// Returns whether guests use more than three quarters of the memory limit, or nearly all of the memory
/// mappings. Warm instances should then be evicted.
pub fn is_guest_memory_low() -> bool {
    PROCESS_POOL.is_low() || are_slots_low()
}

/// Like [`is_guest_memory_low`], but also considers the share of stateless guests.
pub fn is_stateless_memory_low() -> bool {
    STATELESS_POOL.is_low() || is_guest_memory_low()
}

/// Returns whether guests use less than half of the memory limit and of the memory mappings, so that optional
/// instances leave enough for the others.
pub fn has_spare_guest_memory() -> bool {
    let MemoryPool { used_bytes, bytes_max } = &PROCESS_POOL;
    used_bytes.load(Ordering::Relaxed) < bytes_max.load(Ordering::Relaxed) / 2 && has_spare_slots()
}

/// One instance's part of the pool. It is released on drop.
#[derive(Debug)]
pub(crate) struct MemoryReservation {
    pool: &'static MemoryPool,
    bytes: u64,
}

impl Default for MemoryReservation {
    fn default() -> MemoryReservation {
        MemoryReservation { pool: &PROCESS_POOL, bytes: 0 }
    }
}

impl MemoryReservation {
    pub(crate) fn stateless() -> MemoryReservation {
        MemoryReservation { pool: &STATELESS_POOL, bytes: 0 }
    }

    /// Reserves `bytes` more. If the pool is exhausted, returns its limit as the error.
    pub(crate) fn grow(&mut self, bytes: u64) -> Result<(), u64> {
        let bytes_max = self.pool.bytes_max.load(Ordering::Relaxed);
        let try_add = |used: u64| used.checked_add(bytes).filter(|used| *used <= bytes_max);
        self.pool
            .used_bytes
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, try_add)
            .map_err(|_| bytes_max)?;
        self.bytes += bytes;
        Ok(())
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.pool.used_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl MemoryPool {
    fn is_low(&self) -> bool {
        self.used_bytes.load(Ordering::Relaxed) > self.bytes_max.load(Ordering::Relaxed) / 4 * 3
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservations_share_pool_and_release() {
        static POOL: MemoryPool =
            MemoryPool { used_bytes: AtomicU64::new(0), bytes_max: AtomicU64::new(100) };
        let reserve = || MemoryReservation { pool: &POOL, bytes: 0 };
        let (mut first, mut second) = (reserve(), reserve());
        assert_eq!((first.grow(60), second.grow(60), second.grow(30)), (Ok(()), Err(100), Ok(())));
        assert!(POOL.is_low());
        drop(first);
        assert_eq!((POOL.is_low(), second.grow(70), second.grow(1)), (false, Ok(()), Err(100)));
    }
}
