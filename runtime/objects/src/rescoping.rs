//! The rows of a workload on a shard, from the scope `shard` to `object`: each value goes to the object whose it is.
//!
//! Its guest finds it under the same key as before. Timers, messages and replies go by their keys already.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::expiry::{by_time, expired_until, of_value, time_of, value_of};
use crate::memory::Rows;
use crate::rows::{GONE, Kind};
use crate::state::{StateError, Write};
use crate::timers::{EXPIRING, Timer, TimerName, due_row, with_index};
use crate::{object, parts};

/// The rows of one shard, as they pass.
#[derive(Debug, Default)]
pub struct Rescoping {
    /// When the first value of each object expires.
    alarms: BTreeMap<String, u64>,
}

impl Rescoping {
    /// What a row becomes. `owner` says whose a value is, by its key as [`key_layout`](crate::key_layout) has it.
    ///
    /// # Errors
    /// As `owner`.
    pub fn row<E>(
        &mut self,
        (row, value): (Bytes, Bytes),
        owner: impl Fn(&[u8]) -> Result<String, E>,
    ) -> Result<Vec<(Bytes, Bytes)>, E> {
        let placed = |object: &str, key: &[u8]| Bytes::from([&object::prefix(object), key].concat());
        if let Some(key) = value_of(&row) {
            let (object, time) = (owner(key)?, time_of(&value).unwrap_or_default());
            let rows =
                vec![(of_value(&placed(&object, key)), value), (by_time(&object, time, key), Bytes::new())];
            self.alarms.entry(object).and_modify(|first| *first = time.min(*first)).or_insert(time);
            return Ok(rows);
        }
        if let Some(key) = parts::named_by(&row) {
            return Ok(vec![(parts::name_of(&placed(&owner(key)?, key)), value)]);
        }
        if matches!(Kind::of(&row), Some(Kind::Value | Kind::BucketValue)) {
            return Ok(vec![(placed(&owner(&row)?, &row), value)]);
        }
        Ok(if is_of_the_shards_sweep(&row) { Vec::new() } else { vec![(row, value)] })
    }

    /// The rows that come behind all others: the timers by which each object's values go when they have expired.
    ///
    /// # Errors
    /// As [`Timer::encode`].
    pub fn end(self) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        let alarm = |(key, time): (&String, &u64)| {
            TimerName { key, name: EXPIRING }.write(Some(&Timer::of_host(*time)))
        };
        let alarms = self.alarms.iter().map(alarm).collect::<Result<_, _>>()?;
        let rows = with_index(&Rows::default(), alarms)?.into_iter();
        Ok(rows.filter_map(|Write { key, value }| Some((key, value?))).collect())
    }
}

/// Whether a row serves to remove what has expired of the shard as a whole.
fn is_of_the_shards_sweep(row: &Bytes) -> bool {
    let alarm = TimerName { key: "", name: EXPIRING };
    *row == alarm.row()
        || due_row(row).is_some_and(|(_, timer)| timer == alarm)
        || expired_until("", u64::MAX).contains(row)
        || row.starts_with(&GONE)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use shardloom_protocol::workload::StateScope;

    use super::*;
    use crate::expiring::with_expiry;
    use crate::extract::Extract;
    use crate::parts::{Batch, divide};
    use crate::state::StateView;

    /// What the calls of a key write: a value, one that expires, a large one, and a timer.
    fn written(key: &str) -> Vec<Write> {
        let row = |name: &str| Bytes::from(format!("\0{key}/{name}"));
        let time = (key.len() as u64).to_be_bytes().to_vec();
        vec![
            Write { key: row("large"), value: Some(vec![7; 100_000].into()) },
            Write { key: row("session"), value: Some("s".into()) },
            TimerName { key, name: "remind" }.write(Some(&Timer::of_host(50))).unwrap(),
            Write { key: of_value(&row("session")), value: Some(time.into()) },
        ]
    }

    fn state(scope: StateScope) -> Rows {
        let mut rows = Rows::default();
        for key in ["ada", "adam"] {
            let writes = object::placed(scope, key, written(key));
            let divided = divide(&|row| rows.get(row), writes, || Ok([key.len() as u8; 16])).unwrap();
            for batch in divided.batches(shardloom_sharding::protocol::rules::AllRules) {
                let (Batch::Parts(writes) | Batch::Call(writes)) = batch;
                let batch = with_index(&rows, with_expiry(&rows, writes).unwrap()).unwrap();
                rows.apply(batch);
            }
        }
        rows
    }

    #[test]
    fn the_rows_become_those_that_the_same_calls_write_for_objects() {
        let owner = |key: &[u8]| {
            let name = str::from_utf8(&key[1..]).unwrap();
            Ok::<_, Infallible>(name.split_once('/').unwrap().0.to_owned())
        };
        let (mut rescoping, mut rows) = (Rescoping::default(), Rows::default());
        for row in state(StateScope::Shard).0 {
            rows.0.extend(rescoping.row(row, owner).unwrap());
        }
        rows.0.extend(rescoping.end().unwrap());
        assert_eq!(rows, state(StateScope::Object));
    }

    #[test]
    fn an_extract_is_what_the_calls_of_one_object_have_written() {
        let mut extract = Extract::of("ada");
        for lacks_parts in [true, false] {
            for (row, value) in state(StateScope::Object).0 {
                extract.see(row, value).unwrap();
            }
            assert_eq!(extract.lacks_parts(), lacks_parts);
        }
        let rows: BTreeMap<Bytes, Bytes> = extract.into_rows().unwrap().into_iter().collect();
        assert_eq!(rows, written("ada").into_iter().map(|write| (write.key, write.value.unwrap())).collect());
    }
}
