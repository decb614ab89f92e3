//! The second step of resharding: turns the staged rows of a new shard into the rows to restore.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use sha2::{Digest, Sha256};
use shardloom_protocol::shard_file::StateRow;

use super::row_role::RowRole;
use super::{ReshardPlan, RowReader, split_key};
use crate::erasure::ErasureMarker;
use crate::messages::NEXT;
use crate::replies::reshard::RecordSelection;
use crate::state::StateError;

/// The counters and idempotency records that a moved workload has on the new shard.
#[derive(Default)]
struct SharedState {
    next_message: u64,
    records: RecordSelection,
}

/// Passes the rows of a new shard to `emit`, and returns the number of idempotency records that did not fit.
/// Fails if two old shards had the same row.
pub fn merge_shard<E: From<StateError>>(
    plan: &ReshardPlan,
    read_staged: &RowReader<'_, E>,
    emit: &mut dyn FnMut(StateRow) -> Result<(), E>,
) -> Result<u64, E> {
    let moved = plan.workloads.keys().filter(|name| plan.divides(name));
    let mut workloads: BTreeMap<&str, SharedState> =
        moved.map(|name| (name.as_str(), SharedState::default())).collect();
    let mut row_digests = Vec::new();
    read_staged(&mut |row| {
        let (workload, key) = split_key(&row)?;
        let Some(shared) = workloads.get_mut(workload) else { return Ok(()) };
        let next_message = match RowRole::of(&key) {
            Some(RowRole::IdempotencyRecord) => return Ok(shared.records.add(&key, &row.value)?),
            Some(RowRole::Inbox(_, number)) => number.saturating_add(1),
            // Otherwise the erasure would cover messages that arrive later.
            Some(RowRole::ErasureMarker(_)) => ErasureMarker::decode(&row.value)?.next_message,
            _ => 0,
        };
        shared.next_message = shared.next_message.max(next_message);
        row_digests.push(digest(&row));
        Ok(())
    })?;
    let duplicates = duplicates(row_digests);

    let (mut records, mut dropped_records) = (BTreeMap::new(), 0);
    for (workload, shared) in workloads {
        dropped_records += shared.records.dropped();
        let (renumbering, mut rows) = shared.records.finish()?;
        if shared.next_message > 0 {
            rows.push((
                Bytes::from_static(&NEXT),
                Bytes::copy_from_slice(&shared.next_message.to_be_bytes()),
            ));
        }
        rows.into_iter().try_for_each(|(key, value)| emit(StateRow::new(workload, &key, value)))?;
        records.insert(workload, renumbering);
    }
    read_staged(&mut |row| {
        let (workload, key) = split_key(&row)?;
        match (records.get_mut(workload), RowRole::of(&key)) {
            (Some(renumbering), Some(RowRole::IdempotencyRecord)) => {
                let rows = renumbering.rows(&key, &row.value)?;
                rows.into_iter().try_for_each(|(key, value)| emit(StateRow::new(workload, &key, value)))
            }
            (_, Some(role)) if !duplicates.is_empty() && duplicates.contains(&digest(&row)) => {
                Err(StateError::new(format!(
                    "object {:?} of {workload} has the same row on two shards of the backup, and only one of \
                     them is reachable. Restore {workload} with the backup's shard count and shard function",
                    role.key().unwrap_or_default()
                ))
                .into())
            }
            _ => emit(row),
        }
    })?;
    Ok(dropped_records)
}

fn digest(row: &StateRow) -> u128 {
    Sha256::digest(&row.key).first_chunk().copied().map_or(0, u128::from_be_bytes)
}

fn duplicates(mut digests: Vec<u128>) -> BTreeSet<u128> {
    digests.sort_unstable();
    digests.windows(2).filter(|pair| pair[0] == pair[1]).map(|pair| pair[0]).collect()
}
