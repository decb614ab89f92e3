//! The test data: objects of ten rows, spread over the shards. Values are incompressible.

use crate::random::Random;

pub const SHARDS: u16 = 256;
pub const ROWS_PER_OBJECT: u64 = 10;
/// The size of an ordinary row, including its key.
pub const ROW_BYTES: usize = 200;
/// The length of the key prefix that identifies the object. The row's number follows it.
pub const PREFIX_BYTES: usize = 8;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub struct Row {
    pub shard: u16,
    pub key: Vec<u8>,
    pub value: Vec<u8>,
}

impl Row {
    /// Returns row `number` with a total size of `bytes`. Each `version` has a different value.
    pub fn new(number: u64, version: u64, bytes: usize) -> Row {
        let object = number / ROWS_PER_OBJECT;
        // Hashed prefixes make every round write all over the key space.
        let key = [Random::new(object, 0).next_u64().to_be_bytes(), number.to_be_bytes()].concat();
        let mut value = vec![0; bytes - key.len()];
        let mut random = Random::new(number, version + 1);
        for chunk in value.chunks_mut(8) {
            chunk.copy_from_slice(&random.next_u64().to_le_bytes()[..chunk.len()]);
        }
        Row { shard: (object % u64::from(SHARDS)) as u16, key, value }
    }
}

/// Returns the rows of a flush round, sorted and without duplicates.
pub fn round(numbers: impl Iterator<Item = u64>, version: u64, bytes: usize) -> Vec<Row> {
    let mut rows: Vec<Row> = numbers.map(|number| Row::new(number, version, bytes)).collect();
    rows.sort_unstable();
    rows.dedup();
    rows
}

/// Returns the rows of one shard's snapshot, in key order.
pub fn snapshot(shard: u16, count: u64) -> impl Iterator<Item = Row> {
    (0..count).map(move |number| {
        let key = [(number / ROWS_PER_OBJECT).to_be_bytes(), number.to_be_bytes()].concat();
        Row { shard, key, ..Row::new(number, 0, ROW_BYTES) }
    })
}
