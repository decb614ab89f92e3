//! Limits on the total host memory that an instance may use.

use wasmtime::{ResourceLimiter, Store};

use crate::limits::Limits;
use crate::memory::MemoryReservation;
use crate::stop::LimitHit;

/// Tracks and limits the memories and tables of one store.
///
/// An approved growth is counted even if the allocation then fails. Otherwise a guest could lower its count
/// by failing on purpose.
pub(crate) struct StoreLimiter {
    memory_bytes_max: u64,
    table_elements_max: u32,
    instances_max: u32,
    tables_max: u32,
    memory_bytes: u64,
    /// This store's part of the memory of all guests.
    reservation: MemoryReservation,
    table_elements: u64,
    /// The limit that the guest hit most recently. The guest gets an error and may continue. If it traps,
    /// this limit is reported as the cause.
    hit: Option<LimitHit>,
}

/// Per-call limits that wasmtime enforces itself.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CallLimits {
    /// Maximum bytes that the guest may pass to the host at once.
    pub(crate) hostcall_bytes: usize,
    /// Maximum number of live component-model handles.
    pub(crate) handles: usize,
}

impl StoreLimiter {
    pub(crate) fn new(limits: &Limits) -> StoreLimiter {
        StoreLimiter {
            memory_bytes_max: limits.memory_bytes,
            table_elements_max: limits.table_elements,
            instances_max: limits.instances,
            tables_max: limits.tables,
            memory_bytes: 0,
            reservation: MemoryReservation::default(),
            table_elements: 0,
            hit: None,
        }
    }

    pub(crate) fn stateless(limits: &Limits) -> StoreLimiter {
        StoreLimiter { reservation: MemoryReservation::new(true), ..StoreLimiter::new(limits) }
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.memory_bytes
    }

    /// Reserves memory that the host uses on the guest's behalf, from the same pools as the guest's own.
    pub(crate) fn reserve_beside(&self, bytes: u64) -> Option<MemoryReservation> {
        let mut reservation = self.reservation.sibling();
        reservation.grow(bytes).ok().map(|()| reservation)
    }

    pub(crate) fn clear_hit(&mut self) {
        self.hit = None;
    }

    pub(crate) fn hit(&self) -> Option<LimitHit> {
        self.hit
    }
}

impl CallLimits {
    pub(crate) fn apply<T>(self, store: &mut Store<T>) {
        store.set_hostcall_fuel(self.hostcall_bytes);
        store.set_max_component_handles(self.handles);
    }
}

impl ResourceLimiter for StoreLimiter {
    fn memory_growing(
        &mut self,
        current: usize,
        desired: usize,
        maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        if maximum.is_some_and(|maximum| desired > maximum) {
            return Ok(false);
        }
        let growth = desired.saturating_sub(current) as u64;
        if self.memory_bytes.saturating_add(growth) > self.memory_bytes_max {
            self.hit = Some(LimitHit::Memory(self.memory_bytes_max));
            return Ok(false);
        }
        let result = match current {
            0 => self.reservation.add_initial(growth),
            _ => self.reservation.grow(growth),
        };
        if let Err(bytes_max) = result {
            self.hit = Some(LimitHit::TotalMemory(bytes_max));
            // A stateless guest has nothing to lose. It would report the node's overload as its own error.
            wasmtime::ensure!(!self.reservation.is_stateless(), "the node is out of memory");
            return Ok(false);
        }
        self.memory_bytes += growth;
        Ok(true)
    }

    fn table_growing(
        &mut self,
        current: usize,
        desired: usize,
        maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        if maximum.is_some_and(|maximum| desired > maximum) {
            return Ok(false);
        }
        let growth = desired.saturating_sub(current) as u64;
        if self.table_elements.saturating_add(growth) > u64::from(self.table_elements_max) {
            self.hit = Some(LimitHit::Tables(self.table_elements_max));
            return Ok(false);
        }
        self.table_elements += growth;
        Ok(true)
    }

    fn instances(&self) -> usize {
        self.instances_max as usize
    }

    fn tables(&self) -> usize {
        self.tables_max as usize
    }

    fn memories(&self) -> usize {
        self.tables_max as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_covers_all_memories() {
        let mut limiter = StoreLimiter::new(&Limits { memory_bytes: 100, ..Limits::default() });
        assert!(limiter.memory_growing(0, 60, None).unwrap());
        assert!(!limiter.memory_growing(0, 60, None).unwrap());
        assert_eq!(limiter.hit(), Some(LimitHit::Memory(100)));
        assert!(!limiter.memory_growing(60, 90, Some(80)).unwrap());
        assert!(limiter.memory_growing(60, 100, None).unwrap());
        assert_eq!(limiter.memory_bytes(), 100);
    }
}
