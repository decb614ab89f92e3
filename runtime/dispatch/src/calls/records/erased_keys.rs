//! The objects erased on this node that other nodes have not been notified of yet.

use std::collections::VecDeque;

use parking_lot::{Mutex, MutexGuard};
use shardloom_protocol::live::ObjectName;

/// The queue grows only while a member is unreachable. Beyond this length, the oldest entries are dropped.
const QUEUED_MAX: usize = 10_000;

/// A queue that each peer reads from its own cursor.
#[derive(Debug, Default)]
pub struct ErasedKeys(Mutex<Queue>);

#[derive(Debug, Default)]
struct Queue {
    objects: VecDeque<ObjectName>,
    /// The cursor of the first entry.
    first: u64,
}

impl Queue {
    fn index(&self, cursor: u64) -> usize {
        cursor.saturating_sub(self.first).min(self.objects.len() as u64) as usize
    }
}

impl ErasedKeys {
    /// Appends an erased object.
    pub fn push(&self, object: ObjectName) {
        let mut queue = self.lock();
        if queue.objects.len() == QUEUED_MAX {
            queue.objects.pop_front();
            queue.first += 1;
        }
        queue.objects.push_back(object);
    }

    /// Returns up to `limit` entries from `cursor` on, and the cursor after them.
    pub fn read(&self, cursor: u64, limit: usize) -> (Vec<ObjectName>, u64) {
        let queue = self.lock();
        let start = queue.index(cursor);
        let objects: Vec<ObjectName> = queue.objects.range(start..).take(limit).cloned().collect();
        let next = queue.first + (start + objects.len()) as u64;
        (objects, next)
    }

    /// Drops the entries before `cursor`.
    pub fn trim(&self, cursor: u64) {
        let mut queue = self.lock();
        let count = queue.index(cursor);
        queue.objects.drain(..count);
        queue.first += count as u64;
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(number: usize) -> ObjectName {
        ObjectName { workload: "w".into(), key: number.to_string() }
    }

    #[test]
    fn cursors_survive_trimming_and_overflow() {
        let queue = ErasedKeys::default();
        (0..QUEUED_MAX + 2).for_each(|number| queue.push(object(number)));
        assert_eq!(queue.read(0, 2), (vec![object(2), object(3)], 4));
        queue.trim(3);
        assert_eq!(queue.read(4, 1), (vec![object(4)], 5));
        queue.trim(u64::MAX);
        assert_eq!(queue.read(5, 1), (Vec::new(), QUEUED_MAX as u64 + 2));
    }
}
