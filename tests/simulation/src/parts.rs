//! Simulates a value stored in parts while its shard may change owners between any two batches. The value
//! must stay complete, and orphaned parts must eventually be removed. The batches come from
//! [`shardloom_objects::parts`].

use std::collections::VecDeque;

use bytes::Bytes;
use shardloom_objects::memory::MemoryState;
use shardloom_objects::parts::{PART_BYTES, Parts, SplitBatch, orphans, read_split_value, split_values};
use shardloom_objects::{StateView, Write};

use crate::cluster::Violation;
use crate::random::Random;
use crate::rules::RuleSet;
use crate::shard_log::ShardLog;

/// The number of steps in a run.
const STEPS: usize = 100;
/// The value's key.
const KEY: &[u8] = b"\0photo";
/// The sizes of the value: no parts, one batch of parts, and two batches.
const SIZES: [usize; 3] = [10, PART_BYTES + 1, 2 * PART_BYTES + 1];
/// The maximum size of the rows that reference a value's parts.
const REFERENCE_BYTES_MAX: u64 = 200;

/// Runs one seed. Fails if a value lacks a part or orphaned parts remain.
pub fn run(rules: RuleSet, seed: u64) -> Result<(), Violation> {
    let mut random = Random::new(seed);
    let values = SIZES.map(|bytes| Bytes::from(vec![bytes as u8; bytes]));
    let (mut log, mut pending_batches) = (ShardLog::new(), VecDeque::new());
    for step in 0..STEPS {
        match random.range(0, 9) {
            0..=5 => {
                if pending_batches.is_empty() {
                    let value = &values[random.range(0, SIZES.len() as u64 - 1) as usize];
                    pending_batches = batches(rules, log.rows(), value, step)?;
                }
                log.write(pending_batches.pop_front().unwrap_or_default());
            }
            6 | 7 => log.commit_one(),
            _ => {
                log.change_owner(&mut random);
                pending_batches.clear();
                log.write(orphans(log.rows())?.iter().flat_map(Parts::removal).collect());
                check(log.rows(), &values)
                    .map_err(|violation| Violation(format!("step {step}: {}", violation.0)))?;
            }
        }
    }
    Ok(())
}

/// Returns the batches of a write, in order.
fn batches(
    rules: RuleSet,
    rows: &MemoryState,
    value: &Bytes,
    step: usize,
) -> Result<VecDeque<Vec<Write>>, Violation> {
    let write = Write { key: Bytes::from_static(KEY), value: Some(value.clone()) };
    let split = split_values(&|key| rows.get(key), vec![write], || Ok((step as u128).to_be_bytes()))?;
    let write_batches =
        split.batches(rules).into_iter().map(|(SplitBatch::Parts(rows) | SplitBatch::Call(rows))| rows);
    Ok(write_batches.chain(split.replaced.iter().map(Parts::removal)).collect())
}

fn check(rows: &MemoryState, written_values: &[Bytes]) -> Result<(), Violation> {
    let value = read_split_value(&|key| rows.get(key), KEY)?;
    let bytes = value.as_ref().map_or(0, Bytes::len) as u64;
    if value.is_some_and(|value| !written_values.contains(&value)) {
        return Err(Violation(format!("nobody has written this value of {bytes} bytes")));
    }
    if rows.bytes() > bytes + REFERENCE_BYTES_MAX {
        return Err(Violation(format!("{} bytes are kept for a value of {bytes}", rows.bytes())));
    }
    Ok(())
}
