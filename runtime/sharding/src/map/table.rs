//! The table of a map's replicas, each with a 16-bit slot and its shard counts.
//!
//! The slots of replicas without shards are reused, so a long-lived map stays small.

use std::collections::BTreeMap;

use crate::ids::Replica;

/// Maximum number of distinct replicas in a map: all 16-bit values except the one that means none.
pub(crate) const SLOTS_MAX: usize = u16::MAX as usize;

/// An index into the table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Slot(pub(crate) u16);

impl Slot {
    pub(crate) const NONE: Slot = Slot(u16::MAX);

    pub(crate) fn index(self) -> usize {
        usize::from(self.0)
    }
}

/// The shard counts of one replica.
#[derive(Clone, Copy, Default)]
pub(crate) struct ShardCounts {
    /// The number of shards that it owns.
    pub(crate) owned: u32,
    /// The number of shards that it replicates. The slot is free when this is 0.
    pub(crate) held: u32,
}

#[derive(Clone, Copy)]
pub(crate) struct TableRow {
    pub(crate) replica: Replica,
    pub(crate) uses: ShardCounts,
}

#[derive(Clone, Default)]
pub(crate) struct ReplicaTable {
    rows: Vec<TableRow>,
    slots: BTreeMap<Replica, Slot>,
    free: Vec<Slot>,
}

impl ReplicaTable {
    /// Builds a table without free slots from replicas in ascending order.
    pub(crate) fn from_sorted(replicas: &[Replica], shard_counts: &[ShardCounts]) -> ReplicaTable {
        let rows = replicas.iter().zip(shard_counts);
        let rows = rows.map(|(replica, shard_counts)| TableRow { replica: *replica, uses: *shard_counts });
        let slots = replicas.iter().enumerate().map(|(index, replica)| (*replica, Slot(index as u16)));
        ReplicaTable { rows: rows.collect(), slots: slots.collect(), free: Vec::new() }
    }

    /// Returns all replicas in use in ascending order, and each slot's index in that order.
    pub(crate) fn sorted(&self) -> (Vec<Replica>, Vec<u16>) {
        let mut indices = vec![0; self.rows.len()];
        for (index, slot) in self.slots.values().enumerate() {
            indices[slot.index()] = index as u16;
        }
        (self.slots.keys().copied().collect(), indices)
    }

    #[inline]
    pub(crate) fn get(&self, slot: Slot) -> Option<Replica> {
        self.rows.get(slot.index()).map(|row| row.replica)
    }

    /// Returns the replica in a slot that is in use.
    pub(crate) fn at(&self, slot: Slot) -> Replica {
        self.rows[slot.index()].replica
    }

    /// Iterates over all slots in order, including free ones, whose counts are 0.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &TableRow> {
        self.rows.iter()
    }

    /// Increments the replica's shard count and returns its slot, or `None` if it is new and the table is
    /// full.
    pub(crate) fn hold(&mut self, replica: Replica) -> Option<Slot> {
        if let Some(slot) = self.slots.get(&replica).copied() {
            self.hold_slot(slot);
            return Some(slot);
        }
        let row = TableRow { replica, uses: ShardCounts { owned: 0, held: 1 } };
        let slot = match self.free.pop() {
            Some(slot) => {
                self.rows[slot.index()] = row;
                slot
            }
            None if self.rows.len() < SLOTS_MAX => {
                self.rows.push(row);
                Slot((self.rows.len() - 1) as u16)
            }
            None => return None,
        };
        self.slots.insert(replica, slot);
        Some(slot)
    }

    pub(crate) fn hold_slot(&mut self, slot: Slot) {
        self.rows[slot.index()].uses.held += 1;
    }

    pub(crate) fn release(&mut self, slot: Slot) {
        let row = &mut self.rows[slot.index()];
        row.uses.held -= 1;
        if row.uses.held == 0 {
            self.slots.remove(&row.replica);
            self.free.push(slot);
        }
    }

    pub(crate) fn own(&mut self, slot: Slot) {
        self.rows[slot.index()].uses.owned += 1;
    }

    pub(crate) fn disown(&mut self, slot: Slot) {
        self.rows[slot.index()].uses.owned -= 1;
    }
}
