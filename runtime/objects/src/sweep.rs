//! Removes what has expired of an object, a bounded step at a time (rule 37).
//!
//! A step comes before each call of the object. One that leaves something writes that all of it is [`Gone`]: so
//! the log has decided, and the call need not wait for the rest. The object's timer takes the further steps.

use bytes::Bytes;
use shardloom_protocol::workload::StateScope;
use shardloom_sharding::protocol::rules::{Rule, Rules};

use crate::expiry::{Gone, expired_until, of_row};
use crate::object::prefix;
use crate::rows::after;
use crate::state::{StateError, StateView, Write};

/// Bytes of keys that one step removes at most. A batch has each of them up to four times.
const STEP_BYTES_MAX: usize = 128 << 10;

/// Whose values are removed, and how many at once.
#[derive(Clone, Copy, Debug)]
pub struct Sweep<'a> {
    /// The object; none where the state belongs to the shard.
    object: Option<&'a str>,
    values_max: usize,
}

/// One step.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Swept {
    /// The values that go, as a guest would remove them.
    pub removals: Vec<Write>,
    /// The change of the row that says what is gone, for the same batch.
    pub note: Option<Write>,
    /// If values are left, up to when they have expired: calls see the state [without](crate::unexpired) them.
    pub gone_until: Option<u64>,
}

impl<'a> Sweep<'a> {
    /// Values of a step that a caller waits for: some milliseconds.
    pub const BEFORE_A_CALL: usize = 64;
    /// Values of a step that nobody waits for.
    pub const AT_LEISURE: usize = 500;

    /// That of all which a call for this key sees.
    pub fn new(scope: StateScope, key: &'a str, values_max: usize) -> Sweep<'a> {
        Sweep { object: (scope == StateScope::Object).then_some(key), values_max }
    }

    /// The next step at this time.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn step(&self, rules: impl Rules, view: &dyn StateView, now: u64) -> Result<Swept, StateError> {
        if !rules.holds(Rule::ExpiryInLog) {
            return Ok(Swept { gone_until: Some(now), ..Swept::default() });
        }
        let object = self.object.unwrap_or_default();
        let noted = Gone::read(view, object)?;
        let until = noted.as_ref().map_or(now, |noted| noted.until.max(now));
        let expired = expired_until(object, until);
        // A scan has to pass over what is removed, until that is flushed.
        let start = noted.as_ref().map_or(&expired.start, |noted| &noted.rest);
        let rows = view.scan(start, Some(&expired.end), self.values_max, STEP_BYTES_MAX)?;
        let left = match rows.last() {
            Some((last, _)) => view.scan(&after(last), Some(&expired.end), 1, 0)?.pop(),
            None => None,
        };
        let gone = left.map(|(rest, _)| Gone { until, rest });
        let before = self.object.map_or_else(Bytes::new, prefix);
        let removal = |key: Bytes| Write { key: [&before[..], &key].concat().into(), value: None };
        Ok(Swept {
            removals: rows.iter().filter_map(|(row, _)| Some(removal(of_row(object, row)?.1))).collect(),
            note: (gone != noted).then(|| Gone::write(object, gone.as_ref())),
            gone_until: gone.map(|gone| gone.until),
        })
    }
}

impl Swept {
    /// Whether there is nothing to write.
    pub fn is_empty(&self) -> bool {
        self.removals.is_empty() && self.note.is_none()
    }

    /// All that is to be written, in one batch.
    pub fn into_writes(self) -> Vec<Write> {
        self.removals.into_iter().chain(self.note).collect()
    }
}

#[cfg(test)]
mod tests {
    use shardloom_sharding::protocol::rules::AllRules;

    use super::*;
    use crate::expiring::with_expiry;
    use crate::expiry::{is_used, of_value};
    use crate::memory::Rows;

    #[test]
    fn one_small_step_has_all_be_gone_also_by_a_slower_clock() {
        let mut rows = Rows::default();
        let write = |rows: &mut Rows, writes| rows.apply(with_expiry(rows, writes).unwrap());
        for key in (0..100).map(|number| Bytes::from(vec![0, number])) {
            let time = Write { key: of_value(&key), value: Some(50_u64.to_be_bytes().to_vec().into()) };
            write(&mut rows, vec![Write { key, value: Some("session".into()) }, time]);
        }
        let (sweep, mut steps) = (Sweep::new(StateScope::Shard, "ada", 40), Vec::new());
        for now in [49, 60, 10, 10, 10] {
            let step = sweep.step(AllRules, &rows, now).unwrap();
            steps.push((step.removals.len(), step.gone_until));
            write(&mut rows, step.into_writes());
        }
        assert_eq!(steps, [(0, None), (40, Some(60)), (40, Some(60)), (20, None), (0, None)]);
        assert_eq!(is_used(&rows), Ok(false));
    }
}
