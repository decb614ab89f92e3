//! A shard's log as its calls see it. Each batch is visible immediately, and may be lost until it is
//! committed.

use bytes::Bytes;
use shardloom_objects::Write;
use shardloom_objects::memory::MemoryState;
use shardloom_sharding::ids::Position;

use crate::random::Random;

/// The committed rows followed by the rows after each uncommitted batch, and the number of committed batches.
pub(crate) struct ShardLog(Vec<MemoryState>, u64);

impl ShardLog {
    pub(crate) fn new() -> ShardLog {
        ShardLog(vec![MemoryState::default()], 0)
    }

    /// Returns the newest rows, which the owner reads.
    pub(crate) fn rows(&self) -> &MemoryState {
        &self.0[self.0.len() - 1]
    }

    /// Returns the position of the newest batch.
    pub(crate) fn last(&self) -> Position {
        Position(self.1 + self.0.len() as u64 - 1)
    }

    /// Returns the position of the newest committed batch.
    pub(crate) fn committed(&self) -> Position {
        Position(self.1)
    }

    pub(crate) fn write(&mut self, batch: Vec<Write>) {
        let mut rows = self.rows().clone();
        rows.apply(batch);
        self.0.push(rows);
    }

    pub(crate) fn commit_one(&mut self) {
        if self.0.len() > 1 {
            self.0.remove(0);
            self.1 += 1;
        }
    }

    pub(crate) fn commit_all(&mut self) {
        self.1 = self.last().0;
        self.0.drain(..self.0.len() - 1);
    }

    /// Fails over to a new owner, which has all committed batches and possibly more.
    pub(crate) fn change_owner(&mut self, random: &mut Random) {
        self.0.truncate(random.range(1, self.0.len() as u64) as usize);
        self.commit_all();
    }
}

/// Decodes a row that holds a list of numbers.
pub(crate) fn read_list(rows: &MemoryState, row: &str) -> Vec<u64> {
    let bytes = rows.0.get(row.as_bytes()).cloned().unwrap_or_default();
    bytes.as_chunks().0.iter().map(|number| u64::from_be_bytes(*number)).collect()
}

/// Returns a write that appends `numbers` to a list row.
pub(crate) fn append_numbers(rows: &MemoryState, row: &str, numbers: &[u64]) -> Write {
    let list = read_list(rows, row).into_iter().chain(numbers.iter().copied());
    Write {
        key: Bytes::copy_from_slice(row.as_bytes()),
        value: Some(list.flat_map(u64::to_be_bytes).collect()),
    }
}

/// Returns a write that appends `number` to a list row.
pub(crate) fn append_number(rows: &MemoryState, row: &str, number: u64) -> Write {
    append_numbers(rows, row, &[number])
}
