//! Copies of a resident instance's linear memory, to which the instance returns after a call that does not
//! commit. The memory then has the unsaved changes of earlier calls, and none of that call's.
//!
//! Between calls a guest has no stack and no tasks, so the memory is its whole state.

use wasmtime::Store;
use wasmtime::component::{Instance, TypedFunc, WasmList};

use super::memory_exports::{READ, WRITE};
use crate::guest::Guest;
use crate::memory::MemoryReservation;

/// The relation between an instance's memory and its last committed call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// There is no copy, and the next call gets none.
    Off,
    /// The memory is as that call left it.
    Committed,
    /// Another call has run, and the copy is from before it.
    Copied,
    /// The copy replaces the memory before the next call.
    RolledBack,
}

/// The checkpoint of one instance.
pub(crate) struct Checkpoint {
    read: TypedFunc<(), (WasmList<u8>,)>,
    write: wasmtime::component::Func,
    phase: Phase,
    copy: Vec<u8>,
    /// The copy's part of the memory of all guests.
    reservation: MemoryReservation,
}

impl Checkpoint {
    /// Returns `None` if the component lacks the exports.
    pub(super) fn new(store: &mut Store<Guest>, instance: &Instance) -> Option<Checkpoint> {
        let write = instance.get_func(&mut *store, WRITE)?;
        let read = instance.get_typed_func(store, READ).ok()?;
        Some(Checkpoint { read, write, phase: Phase::Off, copy: Vec::new(), reservation: Default::default() })
    }

    /// Accepts the last call's changes to the memory. `is_needed` says whether the next call gets a copy.
    pub(crate) fn commit(&mut self, is_needed: bool) {
        self.phase = if is_needed { Phase::Committed } else { Phase::Off };
        if !is_needed {
            (self.copy, self.reservation) = Default::default();
        }
    }

    /// Undoes the last call's changes to the memory. Returns false if there is no copy.
    pub(crate) fn roll_back(&mut self) -> bool {
        if self.phase == Phase::Copied {
            self.phase = Phase::RolledBack;
        }
        self.phase != Phase::Off
    }

    /// Copies or restores the memory before a call.
    pub(super) async fn prepare(&mut self, store: &mut Store<Guest>) -> wasmtime::Result<()> {
        match self.phase {
            Phase::Off => return Ok(()),
            Phase::RolledBack => {
                self.write.typed::<(&[u8],), ()>(&*store)?.call_async(store, (&self.copy,)).await?;
            }
            Phase::Committed | Phase::Copied => {
                let hostcall_bytes = store.hostcall_fuel();
                store.set_hostcall_fuel(usize::MAX);
                let (memory,) = self.read.call_async(&mut *store, ()).await?;
                store.set_hostcall_fuel(hostcall_bytes);
                if self.reservation.grow(memory.len().saturating_sub(self.copy.len()) as u64).is_err() {
                    // The call runs anyway. If it fails, the instance is lost as after any exceeded limit.
                    self.commit(false);
                    return Ok(());
                }
                self.copy.clear();
                self.copy.reserve_exact(memory.len());
                self.copy.extend_from_slice(memory.as_le_slice(&*store));
            }
        }
        self.phase = Phase::Copied;
        Ok(())
    }
}
