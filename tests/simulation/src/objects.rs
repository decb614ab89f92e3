//! Simulates two things that objects share: shard-wide rows, such as the next message number in the
//! production [`inbox`], and guest instances, which cache reads and are reused across shards.

use std::collections::BTreeSet;

use bytes::Bytes;
use shardloom_objects::memory::MemoryState;
use shardloom_objects::messages::{InboxMessage, PENDING};
use shardloom_objects::{Write, inbox};
use shardloom_sharding::ids::{Epoch, ShardId};
use shardloom_sharding::instances::{InstanceMemory, Reusability};
use shardloom_sharding::protocol::messages::ShardEpoch;
use shardloom_sharding::protocol::rules::{Rule, Rules};

use crate::cluster::Violation;
use crate::random::Random;
use crate::rules::RuleSet;

/// The number of objects that are called concurrently.
const OBJECTS: u64 = 3;
/// The number of steps in a run.
const STEPS: usize = 300;
/// The shard that the calls write to.
const WRITE_SHARD: ShardId = ShardId(1);
/// Another shard on which the instance runs.
const OTHER_SHARD: ShardEpoch = ShardEpoch { shard: ShardId(2), epoch: Epoch(1) };

/// Runs one seed. Fails if a message is overwritten, or a caller observes a write that is later lost.
pub fn run(rules: RuleSet, seed: u64) -> Result<(), Violation> {
    let mut random = Random::new(seed);
    // The log entries, each with a unique number and the rows after it.
    let (mut log, mut committed, mut epoch) = (vec![(0, MemoryState::default())], 0, Epoch(1));
    let mut last_entry_number = 0;
    // The batch that each object's call is about to write.
    let mut batches: [Option<Vec<Write>>; OBJECTS as usize] = Default::default();
    // The last entry that the instance has read, and the entries that callers on other shards have observed.
    let (mut last_read, mut observed_entries): (Option<(Epoch, u64)>, BTreeSet<u64>) =
        (None, BTreeSet::new());
    for step in 0..STEPS {
        let (newest, rows) = &log[log.len() - 1];
        match random.range(0, 9) {
            0..=4 => {
                let object = random.range(0, OBJECTS - 1) as usize;
                let may_start_batch =
                    batches.iter().all(Option::is_none) || !rules.is_enabled(Rule::SharedRowsInTurn);
                let Some(batch) = batches[object].take() else {
                    batches[object] = may_start_batch.then(|| enqueue_batch(rows));
                    continue;
                };
                let mut rows = rows.clone();
                rows.apply(batch);
                let pending_count = rows.0.keys().filter(|row| row[0] == PENDING).count();
                if pending_count != log.len() {
                    return Err(Violation(format!(
                        "step {step}: {} messages came, {pending_count} wait",
                        log.len()
                    )));
                }
                last_entry_number += 1;
                log.push((last_entry_number, rows));
                last_read = Some((epoch, last_entry_number));
            }
            5 | 6 => committed = random.range(committed, *newest),
            7 | 8 => {
                let Some((seen_epoch, entry)) = last_read else { continue };
                let is_in_log = log.iter().any(|(number, _)| *number == entry);
                let memory = InstanceMemory {
                    source: ShardEpoch { shard: WRITE_SHARD, epoch: seen_epoch },
                    is_committed: is_in_log && entry <= committed,
                    is_epoch_over: seen_epoch != epoch,
                };
                match memory.reusability(rules, OTHER_SHARD) {
                    Reusability::Yes => drop(observed_entries.insert(entry)),
                    Reusability::NotYet => {}
                    Reusability::Never => last_read = None,
                }
            }
            _ => {
                // Fail over to a new owner, which has all committed entries and possibly more.
                let committed_count = log.iter().filter(|(number, _)| *number <= committed).count();
                let retained_count = random.range(committed_count as u64, log.len() as u64) as usize;
                if let Some((lost, _)) =
                    log.drain(retained_count..).find(|(number, _)| observed_entries.contains(number))
                {
                    return Err(Violation(format!("step {step}: entry {lost} was told, and never was")));
                }
                (epoch, batches) = (Epoch(epoch.0 + 1), Default::default());
                committed = log[log.len() - 1].0;
            }
        }
    }
    Ok(())
}

/// Returns the batch that adds one message to the inbox.
fn enqueue_batch(rows: &MemoryState) -> Vec<Write> {
    let (method, headers, body) = (String::new(), Vec::new(), Bytes::new());
    let message = InboxMessage { from: None, method, headers, body, ticket: None, trouble: None };
    inbox::enqueue(rows, vec![("k".to_owned(), message)], 0).expect("the rows are in memory").writes
}
