//! What the objects of a workload share: rows of their shard, such as the number of the next message in the product's
//! [`inbox`], and instances, which remember what they have seen and run on other shards, too.

use std::collections::BTreeSet;

use bytes::Bytes;
use shardloom_objects::memory::Rows;
use shardloom_objects::messages::{Arrived, WAITING};
use shardloom_objects::{Write, inbox};
use shardloom_sharding::ids::{Epoch, ShardId};
use shardloom_sharding::instances::{Fits, Memory};
use shardloom_sharding::protocol::rules::{Rule, Rules};

use crate::cluster::Violation;
use crate::random::Random;
use crate::rules::Without;

/// Objects that are called at once.
const OBJECTS: u64 = 3;
/// Things that happen in a run.
const STEPS: usize = 300;
/// Where the calls write.
const HERE: ShardId = ShardId(1);
/// Where the instance runs besides.
const ELSEWHERE: (ShardId, Epoch) = (ShardId(2), Epoch(1));

/// Runs one seed.
///
/// # Errors
/// A message is overwritten, or a caller was told what never was.
pub fn run(rules: Without, seed: u64) -> Result<(), Violation> {
    let mut random = Random::new(seed);
    // The entries of the log by numbers of their own, each with the rows after it.
    let (mut log, mut committed, mut epoch) = (vec![(0, Rows::default())], 0, Epoch(1));
    let mut next = 0;
    // What each object's call is about to write.
    let mut batches: [Option<Vec<Write>>; OBJECTS as usize] = Default::default();
    // What the instance has seen last, and entries that callers elsewhere have heard of.
    let (mut seen, mut told): (Option<(Epoch, u64)>, BTreeSet<u64>) = (None, BTreeSet::new());
    for step in 0..STEPS {
        let (newest, rows) = &log[log.len() - 1];
        match random.range(0, 9) {
            0..=4 => {
                let object = random.range(0, OBJECTS - 1) as usize;
                let is_free = batches.iter().all(Option::is_none) || !rules.holds(Rule::SharedRowsInTurn);
                let Some(batch) = batches[object].take() else {
                    batches[object] = is_free.then(|| arrival(rows));
                    continue;
                };
                let mut rows = rows.clone();
                rows.apply(batch);
                let waiting = rows.0.keys().filter(|row| row[0] == WAITING).count();
                if waiting != log.len() {
                    return Err(Violation(format!(
                        "step {step}: {} messages came, {waiting} wait",
                        log.len()
                    )));
                }
                next += 1;
                log.push((next, rows));
                seen = Some((epoch, next));
            }
            5 | 6 => committed = random.range(committed, *newest),
            7 | 8 => {
                let Some((of, entry)) = seen else { continue };
                let is_there = log.iter().any(|(number, _)| *number == entry);
                let memory = Memory {
                    of: (HERE, of),
                    is_committed: is_there && entry <= committed,
                    is_over: of != epoch,
                };
                match memory.fits(rules, ELSEWHERE) {
                    Fits::Yes => drop(told.insert(entry)),
                    Fits::NotYet => {}
                    Fits::Never => seen = None,
                }
            }
            _ => {
                // Another owner, which has what is committed and perhaps more.
                let least = log.iter().filter(|(number, _)| *number <= committed).count();
                let kept = random.range(least as u64, log.len() as u64) as usize;
                if let Some((lost, _)) = log.drain(kept..).find(|(number, _)| told.contains(number)) {
                    return Err(Violation(format!("step {step}: entry {lost} was told, and never was")));
                }
                (epoch, batches) = (Epoch(epoch.0 + 1), Default::default());
                committed = log[log.len() - 1].0;
            }
        }
    }
    Ok(())
}

/// The batch by which one more message arrives.
fn arrival(rows: &Rows) -> Vec<Write> {
    let (method, headers, body) = (String::new(), Vec::new(), Bytes::new());
    let message = Arrived { from: None, method, headers, body, ticket: None, trouble: None };
    inbox::keep(rows, vec![("k".to_owned(), message)], 0).expect("the rows are in memory").writes
}
