//! One object taken out of the rows of a backup, and put in the place of what it keeps at present.
//!
//! An extract has its values, when they expire, and its timers, by the keys under which a call writes them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use shardloom_protocol::workload::StateScope;

use crate::bounds::ENTRY_BYTES_MAX;
use crate::expiry::{of_value, value_of};
use crate::memory::Rows;
use crate::rows::{Kind, after};
use crate::state::{StateError, StateView, Write};
use crate::{erasure, object, parts, timers};

/// Rows that are read at once of what is replaced.
const PAGE_ROWS: usize = 500;

/// The rows of an object, gathered from those of its workload on a shard.
#[derive(Debug)]
pub struct Extract<'a> {
    key: &'a str,
    rows: Rows,
    /// Of large values.
    parts: BTreeSet<Bytes>,
    /// The row that says that the object is erased, whatever is left of it.
    mark: Bytes,
}

impl<'a> Extract<'a> {
    /// One that has seen no row.
    pub fn of(key: &'a str) -> Extract<'a> {
        Extract { key, rows: Rows::default(), parts: BTreeSet::new(), mark: erasure::mark(key) }
    }

    /// Keeps a row if it is the object's.
    ///
    /// # Errors
    /// It is, and cannot be read.
    pub fn see(&mut self, row: Bytes, value: Bytes) -> Result<(), StateError> {
        let named = parts::named_by(&row);
        let of_value = object::object_of(named.or(value_of(&row)).unwrap_or(&row));
        let is_own = of_value == Some(self.key);
        if is_own && named.is_some() {
            self.parts.extend(parts::rows_named(&value)?);
        }
        if is_own
            || row == self.mark
            || timers::of_guest(self.key).contains(&row)
            || self.parts.contains(&row)
        {
            self.rows.0.insert(row, value);
        }
        Ok(())
    }

    /// Whether it has to see the rows once more: parts come before the row that says whose they are.
    pub fn lacks_parts(&self) -> bool {
        self.parts.iter().any(|part| !self.rows.0.contains_key(part))
    }

    /// What a call would write to make the object.
    ///
    /// # Errors
    /// A part is missing.
    pub fn into_rows(self) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        if self.rows.0.contains_key(&self.mark) {
            return Ok(Vec::new());
        }
        let skipped = object::prefix(self.key).len();
        let mut rows = Vec::new();
        for (row, value) in &self.rows.0 {
            match (Kind::of(row), value_of(row)) {
                (Some(Kind::ObjectValue), _) => {
                    let whole = parts::whole(&|row| self.rows.get(row), row)?;
                    rows.push((row.slice(skipped..), whole.unwrap_or_default()));
                }
                (Some(Kind::Timer), _) => rows.push((row.clone(), value.clone())),
                (_, Some(row)) => rows.push((of_value(&row[skipped..]), value.clone())),
                _ => {}
            }
        }
        Ok(rows)
    }
}

/// Whether a row can be in the extract of an object.
pub fn may_have(key: &str, row: &Bytes) -> bool {
    let is_value = matches!(Kind::of(value_of(row).unwrap_or(row)), Some(Kind::Value | Kind::BucketValue));
    is_value || timers::of_guest(key).contains(row)
}

/// The writes by which an object has the values and timers of an extract, and no others. None where it has more than one
/// batch can remove.
///
/// # Errors
/// The state cannot be read.
pub fn replacing(
    view: &dyn StateView,
    key: &str,
    rows: Vec<Write>,
) -> Result<Option<Vec<Write>>, StateError> {
    let (mut writes, mut bytes) = (BTreeMap::new(), 0);
    for mut left in [timers::of_guest(key), object::prefix(key)..object::after(key)] {
        while let page @ [.., (last, _)] =
            &view.scan_keys(&left.start, Some(&left.end), PAGE_ROWS, usize::MAX)?[..]
        {
            bytes += page.iter().map(|(row, _)| row.len() as u64).sum::<u64>();
            if bytes > ENTRY_BYTES_MAX {
                return Ok(None);
            }
            writes.extend(page.iter().map(|(row, _)| (row.clone(), None)));
            left.start = after(last);
        }
    }
    writes.extend(object::placed(StateScope::Object, key, rows).into_iter().map(|row| (row.key, row.value)));
    Ok(Some(writes.into_iter().map(|(key, value)| Write { key, value }).collect()))
}
