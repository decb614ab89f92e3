//! The size of an object: its keys and values, and the pages of its database that are in use. The database's
//! head counts those pages, so they are never read.

use std::collections::BTreeMap;

use crate::rows::next_key;
use crate::sql_pages::{self, Head};
use crate::state::{StateError, StateView, Write};
use crate::{object, parts};

/// The rows and bytes per scan.
const PAGE: (usize, usize) = (500, 1 << 20);

/// Returns the contribution of a row, given its key within the object.
pub(crate) fn row_bytes(row: &[u8], value: Option<&[u8]>) -> Result<i64, StateError> {
    let Some(value) = value else { return Ok(0) };
    Ok(match sql_pages::key_in_bucket(row) {
        Some(sql_pages::HEAD_KEY) => Head::decode(value)?.used_bytes() as i64,
        Some(_) => 0,
        None => (row.len() + value.len()) as i64,
    })
}

/// Measures an object in a workload's state.
pub fn measure(view: &dyn StateView, key: &str) -> Result<u64, StateError> {
    let (rows, database) = (object::range(key), sql_pages::object_range(key));
    let prefix_bytes = rows.start.len();
    let head = [&database.start[..], sql_pages::HEAD_KEY].concat();
    let mut bytes = row_bytes(&head[prefix_bytes..], view.get(&head)?.as_deref())? as u64;
    for mut range in [rows.start..database.start, database.end..rows.end] {
        while let page @ [.., (last, _)] =
            &view.scan_keys(&range.start, Some(&range.end), PAGE.0, PAGE.1)?[..]
        {
            for (row, value) in page {
                let manifest = if value.is_empty() { view.get(&parts::manifest_key(row))? } else { None };
                let value_bytes = manifest.as_deref().map_or(Ok(value.len()), parts::size_in_manifest)?;
                bytes += (row.len() - prefix_bytes + value_bytes) as u64;
            }
            range.start = next_key(last);
        }
    }
    Ok(bytes)
}

/// Returns the change in an object's size that `writes` to the workload's state will cause.
pub fn growth(view: &dyn StateView, key: &str, writes: &[Write]) -> Result<i64, StateError> {
    let prefix = object::prefix(key);
    let mut growth = 0;
    for (row, value) in BTreeMap::from_iter(writes.iter().map(|write| (&write.key, &write.value))) {
        if let Some(own_row) = row.strip_prefix(&prefix[..])
            && sql_pages::key_in_bucket(own_row).is_none_or(|key| key == sql_pages::HEAD_KEY)
        {
            growth += row_bytes(own_row, value.as_deref())? - row_bytes(own_row, view.get(row)?.as_deref())?;
        }
    }
    Ok(growth)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;
    use shardloom_protocol::workload::StateScope;

    use super::*;
    use crate::key_layout::KeySpace;
    use crate::limits::WriteLimits;
    use crate::memory::MemoryState;
    use crate::object::{ObjectState, scope_writes};
    use crate::transaction::Transaction;

    proptest! {
        #[test]
        fn quota_rejects_exactly_the_writes_that_grow_past_it(
            calls in prop::collection::vec(
                (0..2_usize, 0..300_u64, prop::collection::vec((0..5_u8, prop::option::of(0..99_usize)), 1..6)),
                1..30,
            ),
        ) {
            let mut state = MemoryState::default();
            let mut models = [BTreeMap::new(), BTreeMap::new()];
            let size = |model: &BTreeMap<u8, usize>| model.values().map(|bytes| 2 + *bytes as u64).sum::<u64>();
            for (object, limit, changes) in calls {
                let (key, model) = (["a", "ab"][object], &mut models[object]);
                let before = size(model);
                let view = Arc::new(ObjectState::new(Arc::new(state.clone()), key));
                let limits = WriteLimits { object_bytes: Some(limit), ..WriteLimits::default() };
                let mut call = Transaction::new(view, limits);
                for (row, bytes) in changes {
                    let mut next = model.clone();
                    next.remove(&row);
                    next.extend(bytes.map(|bytes| (row, bytes)));
                    let result = match bytes {
                        Some(bytes) => call.set(&KeySpace::plain(), &[row], vec![0; bytes])?,
                        None => call.delete(&KeySpace::plain(), &[row])?,
                    };
                    prop_assert_eq!(result.is_ok(), size(&next) <= limit.max(before));
                    if result.is_ok() {
                        *model = next;
                    }
                }
                let writes = scope_writes(StateScope::Object, key, call.into_writes());
                prop_assert_eq!(before as i64 + growth(&state, key, &writes)?, size(model) as i64);
                state.apply(writes);
                prop_assert_eq!(measure(&state, key)?, size(model));
            }
        }
    }
}
