//! Converts a workload's rows on a shard from shard scope to object scope, by moving each value to its
//! object.
//!
//! The guest finds each value under the same key as before. Timers, messages and replies are already stored
//! per key.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::expiry::{decode_expiry, expired_range, index_row, parse_ttl_row, ttl_row};
use crate::memory::MemoryState;
use crate::rows::{EXPIRY_WATERMARK, RowKind};
use crate::state::{StateError, Write};
use crate::timers::{EXPIRY_TIMER_NAME, Timer, TimerName, parse_due_row, with_timer_index};
use crate::{object, parts};

/// A streaming conversion of one shard's rows.
#[derive(Debug, Default)]
pub struct ScopeMigration {
    /// The earliest expiry time of each object's values.
    first_expiries: BTreeMap<String, u64>,
}

impl ScopeMigration {
    /// Converts one row. `owner` returns the object of a value, given its key in the format of
    /// [`key_layout`](crate::key_layout).
    pub fn convert_row<E>(
        &mut self,
        row: Bytes,
        value: Bytes,
        owner: impl Fn(&[u8]) -> Result<String, E>,
    ) -> Result<Vec<(Bytes, Bytes)>, E> {
        let scoped_key = |object: &str, key: &[u8]| Bytes::from([&object::prefix(object), key].concat());
        if let Some(key) = parse_ttl_row(&row) {
            let (object, time) = (owner(key)?, decode_expiry(&value).unwrap_or_default());
            let rows = vec![
                (ttl_row(&scoped_key(&object, key)), value),
                (index_row(&object, time, key), Bytes::new()),
            ];
            self.first_expiries.entry(object).and_modify(|first| *first = time.min(*first)).or_insert(time);
            return Ok(rows);
        }
        if let Some(key) = parts::parse_manifest_key(&row) {
            return Ok(vec![(parts::manifest_key(&scoped_key(&owner(key)?, key)), value)]);
        }
        if matches!(RowKind::from_row(&row), Some(RowKind::Value | RowKind::BucketValue)) {
            return Ok(vec![(scoped_key(&owner(&row)?, &row), value)]);
        }
        Ok(if is_shard_sweep_row(&row) { Vec::new() } else { vec![(row, value)] })
    }

    /// Returns the rows to write last: the timers that remove each object's expired values.
    pub fn finish(self) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        let timer_write = |(key, time): (&String, &u64)| {
            TimerName { key, name: EXPIRY_TIMER_NAME }.write(Some(&Timer::internal(*time)))
        };
        let timer_writes = self.first_expiries.iter().map(timer_write).collect::<Result<_, _>>()?;
        let rows = with_timer_index(&MemoryState::default(), timer_writes)?.into_iter();
        Ok(rows.filter_map(|Write { key, value }| Some((key, value?))).collect())
    }
}

/// Whether a row belongs to the shard-wide sweep of expired values.
fn is_shard_sweep_row(row: &Bytes) -> bool {
    let expiry_timer = TimerName { key: "", name: EXPIRY_TIMER_NAME };
    *row == expiry_timer.row()
        || parse_due_row(row).is_some_and(|(_, timer)| timer == expiry_timer)
        || expired_range("", u64::MAX).contains(row)
        || row.starts_with(&EXPIRY_WATERMARK)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use shardloom_protocol::workload::StateScope;

    use super::*;
    use crate::expiry_index::with_expiry;
    use crate::extract_reader::extract_all;
    use crate::parts::{SplitBatch, split_values};
    use crate::state::StateView;

    /// Returns one key's writes: a large value, a value with a TTL, and a timer.
    fn sample_writes(key: &str) -> Vec<Write> {
        let row = |name: &str| Bytes::from(format!("\0{key}/{name}"));
        let time = (key.len() as u64).to_be_bytes().to_vec();
        vec![
            Write { key: row("large"), value: Some(vec![7; 100_000].into()) },
            Write { key: row("session"), value: Some("s".into()) },
            TimerName { key, name: "remind" }.write(Some(&Timer::internal(50))).unwrap(),
            Write { key: ttl_row(&row("session")), value: Some(time.into()) },
        ]
    }

    fn state(scope: StateScope) -> MemoryState {
        let mut rows = MemoryState::default();
        for key in ["ada", "adam"] {
            let writes = object::scope_writes(scope, key, sample_writes(key));
            let split_writes =
                split_values(&|row| rows.get(row), writes, || Ok([key.len() as u8; 16])).unwrap();
            for batch in split_writes.batches(shardloom_sharding::protocol::rules::AllRules) {
                let (SplitBatch::Parts(writes) | SplitBatch::Call(writes)) = batch;
                let batch = with_timer_index(&rows, with_expiry(&rows, writes).unwrap()).unwrap();
                rows.apply(batch);
            }
        }
        rows
    }

    #[test]
    fn migrated_rows_match_object_scope() {
        let owner = |key: &[u8]| {
            let name = str::from_utf8(&key[1..]).unwrap();
            Ok::<_, Infallible>(name.split_once('/').unwrap().0.to_owned())
        };
        let (mut migration, mut rows) = (ScopeMigration::default(), MemoryState::default());
        for (row, value) in state(StateScope::Shard).0 {
            rows.0.extend(migration.convert_row(row, value, owner).unwrap());
        }
        rows.0.extend(migration.finish().unwrap());
        assert_eq!(rows, state(StateScope::Object));
    }

    #[test]
    fn extract_matches_original_writes() {
        let rows: BTreeMap<Bytes, Bytes> =
            extract_all(&state(StateScope::Object), "ada").into_iter().collect();
        assert_eq!(
            rows,
            sample_writes("ada").into_iter().map(|write| (write.key, write.value.unwrap())).collect()
        );
    }
}
