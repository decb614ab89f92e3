//! The log of one shard as its calls see it: each batch is visible at once, and may be lost until it is committed.

use shardloom_objects::Write;
use shardloom_objects::memory::Rows;

use crate::random::Random;

/// The rows after each batch that may still be lost; the first ones are committed.
pub(crate) struct ShardLog(Vec<Rows>);

impl ShardLog {
    pub(crate) fn new() -> ShardLog {
        ShardLog(vec![Rows::default()])
    }

    /// What the owner reads.
    pub(crate) fn rows(&self) -> &Rows {
        &self.0[self.0.len() - 1]
    }

    pub(crate) fn write(&mut self, batch: Vec<Write>) {
        let mut rows = self.rows().clone();
        rows.apply(batch);
        self.0.push(rows);
    }

    pub(crate) fn commit_one(&mut self) {
        if self.0.len() > 1 {
            self.0.remove(0);
        }
    }

    pub(crate) fn commit_all(&mut self) {
        self.0.drain(..self.0.len() - 1);
    }

    /// Another owner has what is committed, and perhaps more.
    pub(crate) fn change_owner(&mut self, random: &mut Random) {
        self.0.truncate(random.range(1, self.0.len() as u64) as usize);
        self.commit_all();
    }
}
