//! Commits a call that changes more SQL pages than one log entry holds. The pages are staged first, and the
//! call's batch commits them as it would a restore. An empty staged row removes its page.

use super::staging_area::StagingArea;
use super::steps::into_batches;
use super::{RestoreMarker, RestorePhase};
use crate::state::{StateError, StateView, Write};
use crate::{object, sql_pages};

/// The restore ID of every patch.
const PATCH_ID: u64 = u64::MAX;
/// The lifetime of the staged pages of a call that fails. The timer cannot run before the call has ended.
const TTL_MS: u32 = 1_000;

pub fn is_needed(key: &str, writes: &[Write]) -> bool {
    // One of the rows is the head.
    let rows_max = sql_pages::pages_per_entry_max(key) + 1;
    if writes.len() <= rows_max {
        return false;
    }
    let database = sql_pages::object_range(key);
    writes.iter().filter(|write| database.contains(&write.key)).count() > rows_max
}

/// Whether a client's upload occupies the staging area.
pub fn is_blocked(view: &dyn StateView, key: &str) -> Result<bool, StateError> {
    let marker = RestoreMarker::read(view, key)?;
    Ok(marker.is_some_and(|marker| marker.id != PATCH_ID && marker.phase == RestorePhase::Staging))
}

/// Whether a committed patch has steps left.
pub fn is_in_progress(view: &dyn StateView, key: &str) -> Result<bool, StateError> {
    Ok(RestoreMarker::read(view, key)?.is_some_and(|marker| marker.phase == RestorePhase::PatchingDatabase))
}

/// Replaces the pages in a call's writes with the rows that commit them. Returns the batches to log first.
/// The object must have no marker.
pub fn stage(key: &str, writes: &mut Vec<Write>, now: u64) -> Result<Vec<Vec<Write>>, StateError> {
    let area = StagingArea::new(key);
    let database = sql_pages::object_range(key);
    let prefix_bytes = object::prefix(key).len();
    let marker = RestoreMarker::new(PATCH_ID, TTL_MS);
    let pages = writes
        .extract_if(.., |write| database.contains(&write.key))
        .flat_map(|page| area.stage(&page.key[prefix_bytes..], &page.value.unwrap_or_default()));
    let batches = into_batches(marker.write_with_timer(key, now)?.into_iter().chain(pages));
    writes.extend(
        RestoreMarker { phase: RestorePhase::PatchingDatabase, ..marker }.write_with_timer(key, now)?,
    );
    Ok(batches)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;
    use crate::extract_reader::extract_all;
    use crate::memory::MemoryState;
    use crate::staged_restore::next_step;

    fn pages() -> impl Strategy<Value = Vec<Write>> {
        let write = |(number, fill): (u32, Option<u8>)| Write {
            key: [&sql_pages::object_range("ada").start[..], &sql_pages::page_key(number)].concat().into(),
            value: fill.map(|fill| Bytes::from(vec![fill; 4_000])),
        };
        prop::collection::btree_map(1..400_u32, any::<Option<u8>>(), 1..300)
            .prop_map(move |pages| pages.into_iter().map(write).collect())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn backup_after_any_batch_has_the_old_or_the_new_database(old in pages(), mut call in pages()) {
            let extract = |state: &MemoryState| BTreeMap::from_iter(extract_all(state, "ada"));
            let mut state = MemoryState::default();
            state.apply(old);
            let before = extract(&state);
            let mut expected = state.clone();
            expected.apply(call.clone());
            for batch in stage("ada", &mut call, 0)? {
                state.apply(batch);
                prop_assert!(extract(&state) == before);
            }
            state.apply(call);
            while let Some(step) = next_step(&state, "ada", 0)? {
                prop_assert!(extract(&state) == extract(&expected));
                state.apply(step.update.writes);
            }
            prop_assert!(state == expected);
        }
    }
}
