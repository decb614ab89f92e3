//! Removes an object's expired values in bounded steps (rule 37).
//!
//! One step runs before each call of the object. If expired values remain, the step writes an
//! [`ExpiryWatermark`] that covers them. The log has then decided their expiry, and the call need not wait
//! for their removal. The object's timer runs the remaining steps.

use bytes::Bytes;
use shardloom_protocol::workload::StateScope;
use shardloom_sharding::protocol::rules::{Rule, Rules};

use crate::expiry::{ExpiryWatermark, expired_range, parse_index_row};
use crate::object::prefix;
use crate::rows::next_key;
use crate::state::{StateError, StateView, Write};

/// Maximum bytes of keys removed per step. A batch contains each key up to four times.
const STEP_BYTES_MAX: usize = 128 << 10;

/// A sweep's target and step size.
#[derive(Clone, Copy, Debug)]
pub struct Sweep<'a> {
    /// The object, or `None` in shard scope.
    object: Option<&'a str>,
    values_max: usize,
}

/// The result of one sweep step.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct SweepStep {
    /// The removals of expired values, in the form that a guest would write.
    pub removals: Vec<Write>,
    /// The watermark update, to be written in the same batch.
    pub watermark_write: Option<Write>,
    /// If expired values remain, the time up to which they must be [hidden](crate::unexpired) from calls.
    pub expiry_watermark: Option<u64>,
}

impl<'a> Sweep<'a> {
    /// Values per step when a caller is waiting. This takes a few milliseconds.
    pub const FOREGROUND_VALUES_MAX: usize = 64;
    /// Values per step when no caller is waiting.
    pub const BACKGROUND_VALUES_MAX: usize = 500;

    /// Creates a sweep of all values visible to a call for `key`.
    pub fn new(scope: StateScope, key: &'a str, values_max: usize) -> Sweep<'a> {
        Sweep { object: (scope == StateScope::Object).then_some(key), values_max }
    }

    /// Computes the next step at time `now`.
    pub fn step(&self, rules: impl Rules, view: &dyn StateView, now: u64) -> Result<SweepStep, StateError> {
        if !rules.is_enabled(Rule::ExpiryInLog) {
            return Ok(SweepStep { expiry_watermark: Some(now), ..SweepStep::default() });
        }
        let object = self.object.unwrap_or_default();
        let previous = ExpiryWatermark::read(view, object)?;
        let cutoff = previous.as_ref().map_or(now, |previous| previous.until.max(now));
        let sweep_range = expired_range(object, cutoff);
        // Resume at the watermark, to avoid scanning tombstones that are not yet flushed.
        let start = previous.as_ref().map_or(&sweep_range.start, |previous| &previous.resume_at);
        let rows = view.scan(start, Some(&sweep_range.end), self.values_max, STEP_BYTES_MAX)?;
        let next_row = match rows.last() {
            Some((last, _)) => view.scan(&next_key(last), Some(&sweep_range.end), 1, 0)?.pop(),
            None => None,
        };
        let watermark = next_row.map(|(rest, _)| ExpiryWatermark { until: cutoff, resume_at: rest });
        let key_prefix = self.object.map_or_else(Bytes::new, prefix);
        let removal = |key: Bytes| Write { key: [&key_prefix[..], &key].concat().into(), value: None };
        Ok(SweepStep {
            removals: rows
                .iter()
                .filter_map(|(row, _)| Some(removal(parse_index_row(object, row)?.1)))
                .collect(),
            watermark_write: (watermark != previous)
                .then(|| ExpiryWatermark::write(object, watermark.as_ref())),
            expiry_watermark: watermark.map(|watermark| watermark.until),
        })
    }
}

impl SweepStep {
    /// Whether there is nothing to write.
    pub fn is_empty(&self) -> bool {
        self.removals.is_empty() && self.watermark_write.is_none()
    }

    /// Returns all writes of the step, which must go in one batch.
    pub fn into_writes(self) -> Vec<Write> {
        self.removals.into_iter().chain(self.watermark_write).collect()
    }
}

#[cfg(test)]
mod tests {
    use shardloom_sharding::protocol::rules::AllRules;

    use super::*;
    use crate::expiry::{is_used, ttl_row};
    use crate::expiry_index::with_expiry;
    use crate::memory::MemoryState;

    #[test]
    fn watermark_survives_slower_clock() {
        let mut rows = MemoryState::default();
        let write = |rows: &mut MemoryState, writes| rows.apply(with_expiry(rows, writes).unwrap());
        for key in (0..100).map(|number| Bytes::from(vec![0, number])) {
            let time = Write { key: ttl_row(&key), value: Some(50_u64.to_be_bytes().to_vec().into()) };
            write(&mut rows, vec![Write { key, value: Some("session".into()) }, time]);
        }
        let (sweep, mut steps) = (Sweep::new(StateScope::Shard, "ada", 40), Vec::new());
        for now in [49, 60, 10, 10, 10] {
            let step = sweep.step(AllRules, &rows, now).unwrap();
            steps.push((step.removals.len(), step.expiry_watermark));
            write(&mut rows, step.into_writes());
        }
        assert_eq!(steps, [(0, None), (40, Some(60)), (40, Some(60)), (20, None), (0, None)]);
        assert_eq!(is_used(&rows), Ok(false));
    }
}
