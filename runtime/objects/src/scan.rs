//! Builds one page of a scan by merging stored rows with the call's own changes, up to a limit.

use bytes::Bytes;

use crate::key_layout::KeySpace;
use crate::state::{StateError, StateView};

/// Maximum rows per page, regardless of the guest's limit, because the host buffers them until the guest has
/// them.
pub const SCAN_ROWS_MAX: usize = 1_000;

/// A page ends with the row that brings its keys and values to this size.
pub const SCAN_BYTES_MAX: usize = 1 << 20;

/// Selects one of the scan methods of [`StateView`], for code that wraps all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ScanMode {
    Forward,
    Reverse,
    /// Forward. Large values may be omitted.
    Keys,
}

impl ScanMode {
    pub(crate) fn read(
        self,
        view: &dyn StateView,
        start: &[u8],
        end: Option<&[u8]>,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        match self {
            ScanMode::Forward => view.scan(start, end, rows, bytes),
            ScanMode::Reverse => view.scan_reverse(start, end, rows, bytes),
            ScanMode::Keys => view.scan_keys(start, end, rows, bytes),
        }
    }

    /// Whether a scan reaches `key` before `other`.
    fn is_before(self, key: &[u8], other: &[u8]) -> bool {
        if self == ScanMode::Reverse { key > other } else { key < other }
    }
}

/// One page of a scan.
#[derive(Debug, PartialEq, Eq)]
pub struct ScanPage {
    /// Keys, as the guest sees them, and values.
    pub rows: Vec<(Bytes, Bytes)>,
    /// Whether the scan is complete. If not, more rows may follow.
    pub complete: bool,
}

/// A page under construction. Its keys are state keys.
#[derive(Debug)]
pub(crate) struct PageBuilder {
    rows: Vec<(Bytes, Bytes)>,
    bytes: usize,
    rows_max: usize,
    mode: ScanMode,
}

impl PageBuilder {
    pub(crate) fn new(mode: ScanMode, rows_max: usize) -> PageBuilder {
        PageBuilder { rows: Vec::new(), bytes: 0, rows_max: rows_max.min(SCAN_ROWS_MAX), mode }
    }

    /// Returns the rows and bytes that still fit, or `None` if the page is full.
    pub(crate) fn remaining(&self) -> Option<(usize, usize)> {
        let (rows, bytes) = (self.rows_max - self.rows.len(), SCAN_BYTES_MAX.saturating_sub(self.bytes));
        (rows > 0 && bytes > 0).then_some((rows, bytes))
    }

    /// Adds stored rows, overlaid with the changes to the same key range, until the page is full. Both inputs
    /// must be in the order of the scan.
    pub(crate) fn merge(
        &mut self,
        stored_rows: Vec<(Bytes, Bytes)>,
        changes: impl Iterator<Item = (Bytes, Option<Bytes>)>,
    ) {
        let (mut stored_rows, mut changes) = (stored_rows.into_iter().peekable(), changes.peekable());
        while self.remaining().is_some() {
            let row = match (stored_rows.peek(), changes.peek()) {
                (Some((stored_key, _)), Some((changed_key, _)))
                    if self.mode.is_before(stored_key, changed_key) =>
                {
                    stored_rows.next()
                }
                (Some(_), None) => stored_rows.next(),
                (None, None) => return,
                (stored_row, Some((changed_key, _))) => {
                    if stored_row.is_some_and(|(stored_key, _)| stored_key == changed_key) {
                        stored_rows.next();
                    }
                    changes.next().and_then(|(key, value)| Some((key, value?)))
                }
            };
            if let Some((key, value)) = row {
                self.bytes += key.len() + value.len();
                self.rows.push((key, value));
            }
        }
    }

    pub(crate) fn finish(self, space: &KeySpace, complete: bool) -> ScanPage {
        let rows = self.rows.into_iter().map(|(key, value)| (space.guest_key(&key), value)).collect();
        ScanPage { rows, complete }
    }
}
