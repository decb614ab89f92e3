//! The inner sections of the encoding: numbers, and rows of table indices.

use std::collections::BTreeMap;

use super::bits::{BitReader, BitWriter, bits_of};
use crate::ids::Replica;
use crate::map::{REPLICAS_MAX, Slot};

/// Maximum columns per row: one for the owner, which may be absent, and one for each other replica.
pub(super) const COLUMNS_MAX: usize = REPLICAS_MAX + 1;

/// Assigns table indices to the replicas in a list of changes.
#[derive(Default)]
pub(super) struct ReplicaIndexer {
    indices: BTreeMap<Replica, u16>,
}

impl ReplicaIndexer {
    pub(super) fn add(&mut self, replica: Replica) {
        self.indices.insert(replica, 0);
    }

    /// Numbers the replicas in ascending order, and returns them in that order.
    pub(super) fn sorted(&mut self) -> Vec<Replica> {
        self.indices.values_mut().enumerate().for_each(|(index, table_index)| *table_index = index as u16);
        self.indices.keys().copied().collect()
    }

    pub(super) fn index_of(&self, replica: Replica) -> u16 {
        self.indices.get(&replica).copied().unwrap_or(u16::MAX)
    }
}

/// A reader for a `numbers` section.
pub(super) struct NumberReader<'a> {
    min: u64,
    offsets: BitReader<'a>,
}

impl<'a> NumberReader<'a> {
    pub(super) fn new(min: u64, offsets: BitReader<'a>) -> NumberReader<'a> {
        NumberReader { min, offsets }
    }

    /// Whether no field can overflow 64 bits when added to the minimum.
    pub(super) fn all_fit(&self) -> bool {
        self.min.checked_add(self.offsets.field_max()).is_some()
    }

    /// Reads one number, given that [`NumberReader::all_fit`] holds.
    #[inline]
    pub(super) fn at_unchecked(&self, index: usize) -> u64 {
        self.min.wrapping_add(self.offsets.field(index))
    }

    /// Reads one number, or returns `None` if it overflows 64 bits.
    #[inline]
    pub(super) fn at(&self, index: usize) -> Option<u64> {
        self.min.checked_add(self.offsets.field(index))
    }
}

/// A writer for rows of `C` columns.
pub(super) struct RowWriter<'a, const C: usize> {
    fields: BitWriter<'a>,
    /// The bit width of one index if a whole row fits in a field, or 0 if each index is its own field.
    shift: u32,
}

impl<'a, const C: usize> RowWriter<'a, C> {
    pub(super) fn new(out: &'a mut Vec<u8>, rows: usize, table_len: usize) -> RowWriter<'a, C> {
        let bits = bits_of(table_len as u64);
        let fits_in_word = C as u32 * bits <= u64::BITS;
        let (fields, width, shift) =
            if fits_in_word { (rows, C as u32 * bits, bits) } else { (rows * C, bits, 0) };
        RowWriter { fields: BitWriter::new(out, fields, width), shift }
    }

    #[inline(always)]
    pub(super) fn put(&mut self, indices: [u16; C]) {
        if self.shift > 0 {
            self.fields.put(
                indices.iter().rev().fold(0, |row, table_index| row << self.shift | u64::from(*table_index)),
            );
        } else {
            indices.iter().for_each(|table_index| self.fields.put(u64::from(*table_index)));
        }
    }

    pub(super) fn finish(self) {
        self.fields.finish();
    }
}

/// Describes the slots of a decoded row.
#[derive(Clone, Copy)]
pub(super) struct RowShape {
    pub(super) count: u8,
    /// Whether the first slot is the owner's.
    pub(super) owned: bool,
}

/// A reader for rows of `C` columns.
pub(super) struct RowReader<const C: usize> {
    indices: Vec<u16>,
    none: u16,
    /// Maps each index to the first index of the same node. Present only if the table has several disks of
    /// one node.
    nodes: Option<Vec<u16>>,
}

impl<const C: usize> RowReader<C> {
    pub(super) fn new(table: &[Replica], rows: usize, packed_rows: &[u8]) -> RowReader<C> {
        let indices = unpack::<C>(rows, bits_of(table.len() as u64), packed_rows);
        let several = table.windows(2).any(|pair| pair[0].node == pair[1].node);
        let first_of = |replica: &Replica| table.partition_point(|entry| entry.node < replica.node) as u16;
        let nodes = several.then(|| table.iter().map(first_of).collect());
        RowReader { indices, none: table.len() as u16, nodes }
    }

    pub(super) fn len(&self) -> usize {
        self.indices.len() / C.max(1)
    }

    /// Whether every row passes [`RowReader::is_full`].
    pub(super) fn all_full(&self) -> bool {
        C > 0 && self.raw_rows().fold(true, |valid, indices| valid & self.is_full(indices))
    }

    /// Iterates over all rows without validation.
    pub(super) fn raw_rows(&self) -> impl Iterator<Item = &[u16; C]> {
        self.indices.chunks_exact(C.max(1)).filter_map(<[u16]>::first_chunk)
    }

    /// Decodes one row into `slots`, which must all be `Slot::NONE`. Returns `None` if the row is invalid.
    #[inline]
    pub(super) fn row(&self, index: usize, slots: &mut [Slot; REPLICAS_MAX]) -> Option<RowShape> {
        let indices: &[u16; C] = self.indices.get(index * C..)?.first_chunk()?;
        if !self.is_full(indices) {
            return self.decode_checked(indices, slots);
        }
        for (slot, table_index) in slots.iter_mut().zip(indices) {
            *slot = Slot(*table_index);
        }
        Some(RowShape { count: C as u8, owned: true })
    }

    /// Whether this is the common case: a valid row with an owner, and a replica in every column.
    #[inline]
    fn is_full(&self, indices: &[u16; C]) -> bool {
        let is_in_range = indices.iter().fold(true, |valid, table_index| valid & (*table_index < self.none));
        let is_owner_unique =
            indices.iter().skip(1).fold(true, |valid, table_index| valid & (*table_index != indices[0]));
        let ascend = (2..C).fold(true, |valid, index| valid & (indices[index - 1] < indices[index]));
        is_in_range & is_owner_unique & ascend && C > 0 && C <= REPLICAS_MAX && self.nodes.is_none()
    }

    #[cold]
    fn decode_checked(&self, indices: &[u16; C], slots: &mut [Slot; REPLICAS_MAX]) -> Option<RowShape> {
        let Some((owner, other_indices)) = indices.split_first() else {
            return Some(RowShape { count: 0, owned: false });
        };
        let end = other_indices
            .iter()
            .position(|table_index| *table_index == self.none)
            .unwrap_or(other_indices.len());
        let (other_indices, padding) = other_indices.split_at(end);
        let owner_index = Some(owner).filter(|owner| **owner != self.none);
        let set = owner_index.into_iter().chain(other_indices);
        let count = set.clone().count();
        let valid = padding.iter().all(|table_index| *table_index == self.none)
            && other_indices.is_sorted_by(|a, b| a < b)
            && !owner_index.is_some_and(|owner_index| other_indices.contains(owner_index))
            && set.clone().all(|table_index| *table_index < self.none)
            && count <= REPLICAS_MAX;
        if !valid {
            return None;
        }
        for (slot, table_index) in slots.iter_mut().zip(set) {
            *slot = Slot(*table_index);
        }
        let has_shared_node = self.nodes.as_ref().is_some_and(|nodes| shares_node(&slots[..count], nodes));
        (!has_shared_node).then_some(RowShape { count: count as u8, owned: owner_index.is_some() })
    }
}

/// Unpacks the indices of all rows into one list. A row that fits in a word is read as one field, as it was
/// written.
fn unpack<const C: usize>(rows: usize, bits: u32, packed_rows: &[u8]) -> Vec<u16> {
    let width = C as u32 * bits;
    if C == 1 || width > u64::BITS {
        let reader = BitReader::new(packed_rows, bits);
        return (0..rows * C).map(|row_index| reader.field(row_index) as u16).collect();
    }
    let reader = BitReader::new(packed_rows, width);
    let mask = ((1u32 << bits) - 1) as u16;
    let mut indices = vec![0; rows * C];
    for (row_index, row) in indices.chunks_exact_mut(C.max(1)).enumerate() {
        let mut field = reader.field(row_index);
        for table_index in row {
            *table_index = field as u16 & mask;
            field = field.checked_shr(bits).unwrap_or(0);
        }
    }
    indices
}

fn shares_node(slots: &[Slot], nodes: &[u16]) -> bool {
    let node = |slot: &Slot| nodes[slot.index()];
    slots.iter().enumerate().any(|(index, slot)| slots[..index].iter().any(|other| node(other) == node(slot)))
}
