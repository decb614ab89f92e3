//! Collects a statement's rows, within the limit on their size.

use std::mem::{replace, take};

use super::error::TOOBIG;
use super::{ResultSet, SqlError, SqlValue};

/// The size that each value counts as, besides its text or blob. A value takes this much in a guest's memory.
const VALUE_OVERHEAD_BYTES: u64 = 16;

/// The size at which a cursor's batch ends. It bounds the work for rows that are never used, and is still
/// far more work than the host call.
const BATCH_BYTES: u64 = 64 << 10;

/// A result in progress.
#[derive(Debug)]
pub(super) struct ResultBuilder {
    pub(super) result: ResultSet,
    row: Vec<SqlValue>,
    pub(super) bytes: u64,
    bytes_max: u64,
}

impl ResultBuilder {
    pub(super) fn new(bytes_max: u64) -> ResultBuilder {
        let (columns, column_types, rows) = Default::default();
        let result = ResultSet { columns, column_types, rows, changes: 0, last_insert_rowid: 0 };
        ResultBuilder { result, row: Vec::new(), bytes: 0, bytes_max }
    }

    /// Returns the result so far, and starts an empty one.
    pub(super) fn restart(&mut self) -> ResultSet {
        replace(self, ResultBuilder::new(self.bytes_max)).result
    }

    /// Adds a value with `data_bytes` of text or blob. Beyond the limit, the value is not even created.
    pub(super) fn add(&mut self, data_bytes: usize, create: impl FnOnce() -> SqlValue) {
        self.bytes += VALUE_OVERHEAD_BYTES + data_bytes as u64;
        if self.bytes <= self.bytes_max {
            self.row.reserve_exact(self.result.columns.len().saturating_sub(self.row.len()));
            self.row.push(create());
        }
    }

    /// Returns whether a cursor must pause. Half of a low limit stays free for the batch's last row.
    pub(super) fn is_batch_full(&self, rows_max: u32) -> bool {
        self.result.rows.len() >= rows_max as usize || self.bytes >= BATCH_BYTES.min(self.bytes_max / 2)
    }

    pub(super) fn end_row(&mut self) -> Result<(), SqlError> {
        if self.bytes > self.bytes_max {
            let message = format!(
                "the result is larger than reply_bytes allows ({}): select fewer rows, for example with LIMIT",
                self.bytes_max
            );
            return Err(SqlError::new(TOOBIG, message));
        }
        self.result.rows.push(take(&mut self.row));
        Ok(())
    }
}
