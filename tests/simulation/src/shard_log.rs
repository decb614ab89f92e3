//! The log of one shard as its calls see it: each batch is visible at once, and may be lost until it is committed.

use bytes::Bytes;
use shardloom_objects::Write;
use shardloom_objects::memory::Rows;
use shardloom_sharding::ids::Position;

use crate::random::Random;

/// The rows after each batch that may still be lost; the first ones are committed, by so many batches.
pub(crate) struct ShardLog(Vec<Rows>, u64);

impl ShardLog {
    pub(crate) fn new() -> ShardLog {
        ShardLog(vec![Rows::default()], 0)
    }

    /// What the owner reads.
    pub(crate) fn rows(&self) -> &Rows {
        &self.0[self.0.len() - 1]
    }

    /// Where the newest batch stands.
    pub(crate) fn last(&self) -> Position {
        Position(self.1 + self.0.len() as u64 - 1)
    }

    /// Where the newest committed one does.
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

    /// Another owner has what is committed, and perhaps more.
    pub(crate) fn change_owner(&mut self, random: &mut Random) {
        self.0.truncate(random.range(1, self.0.len() as u64) as usize);
        self.commit_all();
    }
}

/// The numbers in a row that is a list of them.
pub(crate) fn list_of(rows: &Rows, row: &str) -> Vec<u64> {
    let bytes = rows.0.get(row.as_bytes()).cloned().unwrap_or_default();
    bytes.as_chunks().0.iter().map(|number| u64::from_be_bytes(*number)).collect()
}

/// The write that adds numbers to such a row.
pub(crate) fn row_with(rows: &Rows, row: &str, numbers: &[u64]) -> Write {
    let list = list_of(rows, row).into_iter().chain(numbers.iter().copied());
    Write {
        key: Bytes::copy_from_slice(row.as_bytes()),
        value: Some(list.flat_map(u64::to_be_bytes).collect()),
    }
}

/// The same for one number.
pub(crate) fn row_of(rows: &Rows, row: &str, number: u64) -> Write {
    row_with(rows, row, &[number])
}
