//! The bounded steps of a switch, and of discarding a staging area. Each step includes the marker that
//! follows it, so any owner can continue after any step.

use std::collections::BTreeMap;

use bytes::Bytes;
use shardloom_protocol::workload::StateScope;

use super::staging_area::{StagedValue, StagingArea};
use super::{RestoreMarker, RestorePhase, marker_removal};
use crate::expiry::ttl_row;
use crate::extract::append_messages;
use crate::inbox::{self, InboxUpdate};
use crate::messages::{self, DEAD_LETTER, PENDING};
use crate::replies::restore::RecordOwner;
use crate::rows::{RowKind, next_key};
use crate::state::{StateError, StateView, Write};
use crate::{object, removal, sql_pages, timers};

/// Approximate size of a batch, apart from one large value. Other calls on the shard wait for at most one
/// batch.
pub(crate) const BATCH_BYTES_MAX: usize = 256 << 10;
/// Maximum rows that a batch stages or installs. A replica applies a whole batch before the next call's.
pub(crate) const BATCH_ROWS_MAX: usize = 500;
/// The number of times that the key of an installed value can occur in its batch, with its TTL and indexes.
const KEY_COPIES_MAX: usize = 5;
/// Maximum idempotency records removed per step, at 38 bytes each. Each step scans all records.
const RECORD_REMOVALS_MAX: usize = 5_000;

/// One step, to be written like a guest's changes.
#[derive(Debug)]
pub struct RestoreStep {
    pub update: InboxUpdate,
    /// Whether the step completes the switch.
    pub is_last: bool,
}

/// Returns the next step of an object's restore, or `None` if there is nothing to do.
///
/// The caller must hold the lock on shared rows if [`RestorePhase::changes_shared_rows`] is true.
pub fn next_step(view: &dyn StateView, key: &str, now: u64) -> Result<Option<RestoreStep>, StateError> {
    use RestorePhase::{
        ClearingDatabase, ClearingInbox, ClearingValues, Discarding, Done, InstallingDatabase,
        InstallingInbox, InstallingValues, RestoringRecords, Rewinding, Staging,
    };

    let Some(mut marker) = RestoreMarker::read(view, key)? else { return Ok(None) };
    let (area, cursor) = (StagingArea::new(key), &mut marker.cursor);
    let (mut update, next_phase) = match marker.phase {
        Staging | Done => return Ok(None),
        Discarding => match removal::next_step(view, &[area.contents()], cursor)? {
            Some(update) => (update, Discarding),
            None => return Ok(Some(RestoreStep { update: update_of(marker_removal(key)?), is_last: false })),
        },
        ClearingInbox => {
            let ranges = [PENDING, DEAD_LETTER].map(|kind| messages::inbox_range(kind, key));
            match removal::next_step(view, &ranges, cursor)? {
                Some(update) => (update, ClearingInbox),
                None => (InboxUpdate::default(), RestoringRecords),
            }
        }
        RestoringRecords => {
            let owner = RecordOwner::new(key);
            let saved = owner.extract(&staged_records(view, &area)?)?.into_iter().collect();
            let removals = owner.remove_undone(view, &saved, RECORD_REMOVALS_MAX)?;
            if removals.is_empty() {
                (update_of(owner.add_missing(view, &saved, removals)?), InstallingInbox)
            } else {
                (update_of(to_writes(removals)), RestoringRecords)
            }
        }
        InstallingInbox => match install_messages(view, key, &area)? {
            Some(update) => (update, InstallingInbox),
            None => (update_of(vec![inbox::reset_timer(view, key, now)?]), ClearingValues),
        },
        ClearingValues => {
            match removal::next_recorded_step(view, &[timers::guest_range(key), object::range(key)], cursor)?
            {
                Some(update) => (update, ClearingValues),
                None => (InboxUpdate::default(), InstallingValues),
            }
        }
        ClearingDatabase => match removal::next_step(view, &[sql_pages::object_range(key)], cursor)? {
            Some(update) => (update, ClearingDatabase),
            None => (InboxUpdate::default(), InstallingDatabase),
        },
        RestorePhase::PatchingDatabase => {
            let Some(mut writes) = install_values(view, key, &area, cursor, marker.phase)? else {
                return Ok(Some(RestoreStep { update: update_of(marker_removal(key)?), is_last: false }));
            };
            for write in &mut writes {
                write.value.take_if(|page| page.is_empty());
            }
            (update_of(writes), marker.phase)
        }
        phase @ (InstallingValues | InstallingDatabase | Rewinding) => {
            match install_values(view, key, &area, cursor, phase)? {
                Some(writes) => (update_of(writes), phase),
                None => (InboxUpdate::default(), Done),
            }
        }
    };
    if next_phase != marker.phase {
        (marker.phase, marker.cursor) = (next_phase, Bytes::new());
    }
    let is_last = next_phase == Done;
    update.writes.extend(if is_last { marker.write_with_timer(key, now)? } else { vec![marker.write(key)?] });
    Ok(Some(RestoreStep { update, is_last }))
}

/// Splits writes into bounded batches. There is at least one, which may be empty.
pub(crate) fn into_batches(writes: impl IntoIterator<Item = Write>) -> Vec<Vec<Write>> {
    let mut batches = Vec::new();
    let mut batch = Vec::new();
    let mut bytes = 0;
    for write in writes {
        if bytes >= BATCH_BYTES_MAX || batch.len() >= BATCH_ROWS_MAX {
            batches.push(std::mem::take(&mut batch));
            bytes = 0;
        }
        bytes += write.key.len() + write.value.as_ref().map_or(0, Bytes::len);
        batch.push(write);
    }
    batches.push(batch);
    batches
}

/// Reads all staged idempotency records. They stay staged until the values are installed.
fn staged_records(view: &dyn StateView, area: &StagingArea) -> Result<BTreeMap<Bytes, Bytes>, StateError> {
    let (mut range, mut records) = (area.kinds(RowKind::Reply, RowKind::Reply), BTreeMap::new());
    loop {
        let page = view.scan(&range.start, Some(&range.end), BATCH_ROWS_MAX, BATCH_BYTES_MAX)?;
        let Some((last, _)) = page.last() else { return Ok(records) };
        range.start = next_key(last);
        for (staged_row, stored) in &page {
            records.extend(area.parse_row(staged_row).zip(Some(area.load(view, stored)?.0)));
        }
    }
}

/// Moves the oldest staged messages into the inbox. It uses no cursor, because resharding can rename them.
fn install_messages(
    view: &dyn StateView,
    key: &str,
    area: &StagingArea,
) -> Result<Option<InboxUpdate>, StateError> {
    let range = area.kinds(RowKind::MessagePending, RowKind::MessageMark);
    let (mut rows, mut removals, mut bytes) = (BTreeMap::new(), Vec::new(), 0);
    for (staged_row, stored) in view.scan(&range.start, Some(&range.end), BATCH_ROWS_MAX, BATCH_BYTES_MAX)? {
        let (value, chunks) = area.load(view, &stored)?;
        bytes += KEY_COPIES_MAX * staged_row.len() + value.len();
        rows.extend(area.parse_row(&staged_row).zip(Some(value)));
        removals.extend(chunks.into_iter().chain([staged_row]).map(|key| Write { key, value: None }));
        if bytes >= BATCH_BYTES_MAX {
            break;
        }
    }
    if removals.is_empty() {
        return Ok(None);
    }
    let mut update = append_messages(view, key, &rows)?;
    update.writes.extend(removals);
    Ok(Some(update))
}

/// Moves the next staged values, with their TTLs, and timers into place. Removes other staged rows.
fn install_values(
    view: &dyn StateView,
    key: &str,
    area: &StagingArea,
    cursor: &mut Bytes,
    phase: RestorePhase,
) -> Result<Option<Vec<Write>>, StateError> {
    let range = area.contents();
    let page = view.scan((&range.start).max(cursor), Some(&range.end), BATCH_ROWS_MAX, BATCH_BYTES_MAX)?;
    // A map, because a chunk or a TTL is removed with its value and can also be on this page.
    let (mut installed, mut removals, mut bytes) = (Vec::new(), BTreeMap::new(), 0);
    for (staged_row, stored) in page {
        *cursor = next_key(&staged_row);
        bytes += KEY_COPIES_MAX * staged_row.len();
        let is_installed = |row: &Bytes| {
            matches!(RowKind::from_row(row), Some(RowKind::Value | RowKind::BucketValue | RowKind::Timer))
        };
        if let Some(row) = area.parse_row(&staged_row).filter(is_installed) {
            let ttl = view.get(&area.row(&ttl_row(&row)))?.map(|stored| (ttl_row(&row), stored));
            if phase == RestorePhase::Rewinding {
                // History copies the replaced value with this batch.
                bytes += view.get(&object::stored_row(key, &row))?.map_or(0, |value| value.len());
            }
            for (row, stored) in ttl.into_iter().chain([(row, stored)]) {
                if matches!(area.decode(&stored)?, StagedValue::Removed) {
                    installed.push(Write { key: row, value: None });
                    continue;
                }
                let (value, chunks) = area.load(view, &stored)?;
                bytes += value.len();
                removals.extend(chunks.into_iter().chain([area.row(&row)]).map(|row| (row, None)));
                installed.push(Write { key: row, value: Some(value) });
            }
        }
        removals.insert(staged_row, None);
        if bytes >= BATCH_BYTES_MAX {
            break;
        }
    }
    if removals.is_empty() {
        return Ok(None);
    }
    Ok(Some([object::scope_writes(StateScope::Object, key, installed), to_writes(removals)].concat()))
}

fn to_writes(changes: BTreeMap<Bytes, Option<Bytes>>) -> Vec<Write> {
    changes.into_iter().map(|(key, value)| Write { key, value }).collect()
}

fn update_of(writes: Vec<Write>) -> InboxUpdate {
    InboxUpdate { writes, pending_delta: 0 }
}
