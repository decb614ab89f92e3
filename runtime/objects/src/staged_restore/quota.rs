//! Checks that a restored object fits into its workload's quota in place of the current one.
//!
//! Both objects are measured alike, so an object can always be replaced by an earlier state of the same size.

use std::ops::Range;

use bytes::Bytes;
use shardloom_protocol::objects::{CommitMode, RestoreAction, RestoreRequest};

use super::{RequestContext, RestoreError, RestoreMarker, RestorePhase};
use crate::messages::{self, DEAD_LETTER, PENDING};
use crate::rows::{RowKind, next_key};
use crate::state::{StateError, StateView};
use crate::{object, parts, sql_pages, timers};

/// Rows per scan. The caller can yield between pages.
const PAGE_ROWS: usize = 500;
/// Approximate bytes per scan.
const PAGE_BYTES: usize = 1 << 20;

/// A paged measurement of the current object, which stops once its removal is known to free enough.
#[derive(Debug)]
pub struct QuotaCheck {
    restored_bytes: u64,
    limit: u64,
    /// The bytes that the current object must have, beyond those found so far.
    missing_bytes: u64,
    unread: Vec<Range<Bytes>>,
}

impl QuotaCheck {
    /// Starts the check for a commit. The size of `view` must exclude staged rows.
    pub fn new(
        view: &dyn StateView,
        context: RequestContext<'_>,
        request: &RestoreRequest,
    ) -> Result<QuotaCheck, StateError> {
        let RequestContext { key, state_bytes: limit, .. } = context;
        let marker = RestoreMarker::read(view, key)?;
        let marker = marker.filter(|marker| marker.id == request.id && marker.phase == RestorePhase::Staging);
        let restored_bytes = marker.map_or(0, |marker| marker.metered_bytes);
        // As with a call, a state that is already over its quota may change if it does not grow.
        let missing_bytes = restored_bytes.saturating_sub(limit.saturating_sub(view.bytes()));
        let (mut unread, values) = match request.action {
            RestoreAction::Commit {
                mode: CommitMode::Database { .. } | CommitMode::Migration { .. },
                ..
            } => (Vec::new(), sql_pages::object_range(key)),
            _ => {
                let [pending, dead_letters] =
                    [PENDING, DEAD_LETTER].map(|kind| messages::inbox_range(kind, key));
                (vec![timers::guest_range(key), pending, dead_letters], object::range(key))
            }
        };
        unread.extend([parts::manifest_key(&values.start)..parts::manifest_key(&values.end), values]);
        Ok(QuotaCheck { restored_bytes, limit, missing_bytes, unread })
    }

    /// Reads one page, and returns true once the restored object is known to fit. Fails if it does not.
    pub fn advance(&mut self, view: &dyn StateView) -> Result<bool, RestoreError> {
        if self.missing_bytes == 0 {
            return Ok(true);
        }
        let Some(range) = self.unread.pop() else {
            return Err(RestoreError::Quota { bytes: self.restored_bytes, limit: self.limit });
        };
        let page = view.scan_keys(&range.start, Some(&range.end), PAGE_ROWS, PAGE_BYTES)?;
        for (row, value) in &page {
            let bytes = match parts::parse_manifest_key(row) {
                Some(_) => parts::size_in_manifest(value)?,
                None => row.len() + value.len(),
            };
            self.missing_bytes = self.missing_bytes.saturating_sub(bytes as u64);
        }
        self.unread.extend(page.last().map(|(last, _)| next_key(last)..range.end));
        Ok(false)
    }
}

/// Returns the size of a row of an extract once it is restored. As for a call, TTLs and indexes are ignored.
pub(crate) fn restored_bytes(key: &str, row: &[u8], value_bytes: usize) -> u64 {
    let bytes = match RowKind::from_row(row) {
        Some(RowKind::Value | RowKind::BucketValue) => object::prefix(key).len() + row.len() + value_bytes,
        Some(RowKind::Reply | RowKind::Auxiliary | RowKind::MessageNumber) => 0,
        _ => row.len() + value_bytes,
    };
    bytes as u64
}
