//! The fingerprints of visited states, each with the fingerprint of its parent.

use std::hash::Hasher;

/// An open-addressed table of 64-bit fingerprints. The value 0 marks an empty slot.
pub(super) struct VisitedSet {
    keys: Vec<u64>,
    parents: Vec<u64>,
    count: usize,
}

impl VisitedSet {
    pub(super) fn new() -> VisitedSet {
        VisitedSet::with_bits(16)
    }

    fn with_bits(bits: u32) -> VisitedSet {
        VisitedSet { keys: vec![0; 1 << bits], parents: vec![0; 1 << bits], count: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.count
    }

    fn find_slot(&self, key: u64) -> usize {
        let mask = self.keys.len() - 1;
        let mut slot = key as usize & mask;
        while self.keys[slot] != 0 && self.keys[slot] != key {
            slot = (slot + 1) & mask;
        }
        slot
    }

    /// Adds a state. Returns false if it was already present.
    pub(super) fn add(&mut self, key: u64, parent: u64) -> bool {
        if self.count * 10 > self.keys.len() * 7 {
            let mut larger = VisitedSet::with_bits(self.keys.len().trailing_zeros() + 1);
            for (key, parent) in self.keys.iter().zip(&self.parents).filter(|(key, _)| **key != 0) {
                let slot = larger.find_slot(*key);
                larger.keys[slot] = *key;
                larger.parents[slot] = *parent;
            }
            larger.count = self.count;
            *self = larger;
        }
        let slot = self.find_slot(key);
        if self.keys[slot] != 0 {
            return false;
        }
        self.keys[slot] = key;
        self.parents[slot] = parent;
        self.count += 1;
        true
    }

    /// Returns the path from the initial state to this one.
    pub(super) fn path_to(&self, key: u64) -> Vec<u64> {
        let mut path = vec![key];
        let mut current = key;
        while self.parents[self.find_slot(current)] != 0 {
            current = self.parents[self.find_slot(current)];
            path.push(current);
        }
        path.reverse();
        path
    }
}

/// A fast, high-quality hasher that folds in each word with a 128-bit multiplication.
#[derive(Clone, Debug)]
pub(super) struct FingerprintHasher(u64);

impl FingerprintHasher {
    pub(super) fn new() -> FingerprintHasher {
        FingerprintHasher(0x9E37_79B9_7F4A_7C15)
    }

    fn fold(&mut self, word: u64) {
        let product = u128::from(self.0 ^ word).wrapping_mul(0xA076_1D64_78BD_642F_E703_7ED1_A0B4_28DB);
        self.0 = (product as u64) ^ ((product >> 64) as u64) ^ self.0.rotate_left(23);
    }
}

impl Hasher for FingerprintHasher {
    fn write(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.fold(u64::from_le_bytes(word) ^ ((chunk.len() as u64) << 59));
        }
    }

    fn write_u8(&mut self, word: u8) {
        self.fold(u64::from(word));
    }

    fn write_u32(&mut self, word: u32) {
        self.fold(u64::from(word));
    }

    fn write_u64(&mut self, word: u64) {
        self.fold(word);
    }

    fn write_usize(&mut self, word: usize) {
        self.fold(word as u64);
    }

    fn finish(&self) -> u64 {
        let mut key = self.0 ^ (self.0 >> 32);
        key = key.wrapping_mul(0xD6E8_FEB8_6659_FD93);
        key ^= key >> 29;
        key.max(1)
    }
}
