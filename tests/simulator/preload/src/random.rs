//! Seeded random numbers and running hashes that can live in shared memory.

use std::cell::Cell;

/// A splitmix64 generator.
pub struct Generator(Cell<u64>);

impl Generator {
    pub fn new(seed: u64) -> Self {
        Self(Cell::new(seed))
    }

    pub(crate) fn reseed(&self, seed: u64) {
        self.0.set(seed);
    }

    pub(crate) fn next_u64(&self) -> u64 {
        self.0.update(|state| state.wrapping_add(0x9E37_79B9_7F4A_7C15));
        let mut value = self.0.get();
        value = (value ^ (value >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        value = (value ^ (value >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        value ^ (value >> 31)
    }

    /// Returns a number in `0..=max`.
    pub(crate) fn up_to(&self, max: u64) -> u64 {
        self.next_u64() % (max + 1)
    }

    /// Returns true once in `count` calls on average, or never if `count` is 0.
    pub(crate) fn one_in(&self, count: u64) -> bool {
        count != 0 && self.next_u64().is_multiple_of(count)
    }
}

/// A hash of a sequence of events, which shows whether two runs were equal.
pub struct RunningHash(Cell<u64>);

impl RunningHash {
    pub fn get(&self) -> u64 {
        self.0.get()
    }

    pub(crate) fn add(&self, value: u64) {
        self.0.update(|hash| Generator::new(hash ^ value).next_u64());
    }

    pub(crate) fn add_bytes(&self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks();
        words.iter().for_each(|word| self.add(u64::from_le_bytes(*word)));
        rest.iter().for_each(|byte| self.add(u64::from(*byte)));
    }
}
