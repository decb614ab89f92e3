//! A value in parts, while its shard changes its owner between any two batches: it is there whole, and parts that nobody
//! needs are not kept for ever. The batches are those of [`shardloom_objects::parts`].

use std::collections::VecDeque;

use bytes::Bytes;
use shardloom_objects::memory::Rows;
use shardloom_objects::parts::{Batch, PART_BYTES, Parts, divide, nameless, whole};
use shardloom_objects::{StateView, Write};

use crate::cluster::Violation;
use crate::random::Random;
use crate::rules::Without;
use crate::shard_log::ShardLog;

/// Things that happen in a run.
const STEPS: usize = 100;
/// The value's key.
const KEY: &[u8] = b"\0photo";
/// The sizes that it has in turn: in no parts, in one batch of them, and in two.
const SIZES: [usize; 3] = [10, PART_BYTES + 1, 2 * PART_BYTES + 1];
/// What the rows take that name a value's parts, in bytes at most.
const NAME_BYTES_MAX: u64 = 200;

/// Runs one seed.
///
/// # Errors
/// A value lacks a part, or parts are left.
pub fn run(rules: Without, seed: u64) -> Result<(), Violation> {
    let mut random = Random::new(seed);
    let values = SIZES.map(|bytes| Bytes::from(vec![bytes as u8; bytes]));
    let (mut log, mut writing) = (ShardLog::new(), VecDeque::new());
    for step in 0..STEPS {
        match random.range(0, 9) {
            0..=5 => {
                if writing.is_empty() {
                    let value = &values[random.range(0, SIZES.len() as u64 - 1) as usize];
                    writing = batches(rules, log.rows(), value, step)?;
                }
                log.write(writing.pop_front().unwrap_or_default());
            }
            6 | 7 => log.commit_one(),
            _ => {
                log.change_owner(&mut random);
                writing.clear();
                log.write(nameless(log.rows())?.iter().flat_map(Parts::removal).collect());
                check(log.rows(), &values).map_err(|wrong| Violation(format!("step {step}: {}", wrong.0)))?;
            }
        }
    }
    Ok(())
}

/// The batches of a write, in order.
fn batches(
    rules: Without,
    rows: &Rows,
    value: &Bytes,
    step: usize,
) -> Result<VecDeque<Vec<Write>>, Violation> {
    let write = Write { key: Bytes::from_static(KEY), value: Some(value.clone()) };
    let divided = divide(&|key| rows.get(key), vec![write], || Ok((step as u128).to_be_bytes()))?;
    let own = divided.batches(rules).into_iter().map(|(Batch::Parts(rows) | Batch::Call(rows))| rows);
    Ok(own.chain(divided.replaced.iter().map(Parts::removal)).collect())
}

fn check(rows: &Rows, written: &[Bytes]) -> Result<(), Violation> {
    let value = whole(&|key| rows.get(key), KEY)?;
    let bytes = value.as_ref().map_or(0, Bytes::len) as u64;
    if value.is_some_and(|value| !written.contains(&value)) {
        return Err(Violation(format!("nobody has written this value of {bytes} bytes")));
    }
    if rows.bytes() > bytes + NAME_BYTES_MAX {
        return Err(Violation(format!("{} bytes are kept for a value of {bytes}", rows.bytes())));
    }
    Ok(())
}
