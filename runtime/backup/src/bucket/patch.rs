//! Row-level differences between a segment and its base.
//!
//! A patch is a postcard-encoded list of steps. It always applies to the base, never to another patch.

use std::collections::HashMap;

use anyhow::Context;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::shard_file::StateRow;

/// The length of a row's hash. The chance that a changed row matches any row of a base is below 2^-75.
const HASH_BYTES: usize = 12;

#[derive(Serialize, Deserialize)]
enum PatchStep {
    /// Copies `count` rows of the base, starting at index `first`.
    Copy {
        first: usize,
        count: usize,
    },
    Insert(StateRow),
}

/// Hashes a row. The base's digest is the salt, so clients cannot prepare values that collide.
fn hash(base: &Digest, row: &StateRow) -> [u8; HASH_BYTES] {
    let hasher = Sha256::new().chain_update(base.0).chain_update((row.key.len() as u64).to_le_bytes());
    let digest = hasher.chain_update(&row.key).chain_update(&row.value).finalize();
    std::array::from_fn(|index| digest[index])
}

/// Returns the concatenated hashes of a base's rows.
pub(super) fn row_hashes(base: &Digest, rows: &[StateRow]) -> Vec<u8> {
    rows.iter().flat_map(|row| hash(base, row)).collect()
}

/// Returns the patch that turns a base with these [`row_hashes`] into `rows`.
pub(super) fn diff(base: &Digest, hashes: &[u8], rows: &[StateRow]) -> anyhow::Result<Vec<u8>> {
    let indexes: HashMap<&[u8; HASH_BYTES], usize> = hashes.as_chunks().0.iter().zip(0..).collect();
    let mut steps = Vec::new();
    for row in rows {
        match (indexes.get(&hash(base, row)), steps.last_mut()) {
            (Some(index), Some(PatchStep::Copy { first, count })) if *index == *first + *count => *count += 1,
            (Some(index), _) => steps.push(PatchStep::Copy { first: *index, count: 1 }),
            (None, _) => steps.push(PatchStep::Insert(row.clone())),
        }
    }
    Ok(postcard::to_vec(&steps)?)
}

pub(super) fn apply(base: &[StateRow], patch: &[u8]) -> anyhow::Result<Vec<StateRow>> {
    let mut rows = Vec::with_capacity(base.len());
    for step in postcard::from_bytes::<Vec<PatchStep>>(patch)? {
        match step {
            PatchStep::Copy { first, count } => {
                let copied = base.get(first..).and_then(|rest| rest.get(..count));
                rows.extend_from_slice(copied.context("a patch does not match its base")?);
            }
            PatchStep::Insert(row) => rows.push(row),
        }
    }
    Ok(rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(key: u8, value: &'static str) -> StateRow {
        StateRow::new("w", &[key], value.into())
    }

    #[test]
    fn format_is_stable_and_round_trips() {
        let (salt, base) = (Digest([7; 32]), [1, 2, 3, 4, 5].map(|key| row(key, "old")));
        let rows = [row(1, "old"), row(2, "old"), row(3, "new"), row(5, "old"), row(6, "")];
        let patch = diff(&salt, &row_hashes(&salt, &base), &rows).unwrap();
        assert_eq!(patch, b"\x04\0\0\x02\x01\x03\x01w\x03\x03new\0\x04\x01\x01\x03\x01w\x06\0");
        assert_eq!(apply(&base, &patch).unwrap(), rows);
        assert!(apply(&base[..4], &patch).is_err());
    }
}
