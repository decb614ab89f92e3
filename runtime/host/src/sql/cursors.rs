//! Reads a result in batches. SQLite holds the paused statements, and the host assigns their IDs.

use super::call_scope::CallScope;
use super::error::{ABORT, TOOBIG};
use super::sandbox::{CLOSE_CURSOR, CursorRequest, OPEN_CURSOR, READ_CURSOR};
use super::{Batch, Database, ResultSet, SqlError, SqlResult, Statement};

/// A function of `wit/sql-cursors.wit`, with its arguments.
#[derive(Debug, Clone)]
pub enum CursorOperation {
    Open { statement: Statement, rows: u32 },
    Read { cursor: u64, rows: u32 },
    Close { cursor: u64 },
}

/// The IDs of an instance's cursors. They start at 1 and are never reused, so a stale one cannot read the
/// rows of another statement.
#[derive(Debug, Default)]
pub(super) struct CursorIds {
    last: u64,
    last_before_call: u64,
}

impl CursorIds {
    pub(super) fn end_call(&mut self) {
        self.last_before_call = self.last;
    }
}

impl Database {
    pub(crate) async fn use_cursor(
        &mut self,
        operation: CursorOperation,
        scope: &CallScope<'_>,
    ) -> SqlResult<Batch> {
        let (statement, option, id, rows) = match operation {
            CursorOperation::Open { statement, rows } => {
                self.cursor_ids.last += 1;
                (statement, OPEN_CURSOR, self.cursor_ids.last, rows)
            }
            CursorOperation::Read { cursor, rows } => (Statement::default(), READ_CURSOR, cursor, rows),
            CursorOperation::Close { cursor } => (Statement::default(), CLOSE_CURSOR, cursor, 0),
        };
        if id <= self.cursor_ids.last_before_call {
            let message = "the cursor was closed when the call that opened it ended; read all of its rows \
                           during that call";
            return Ok(Err(SqlError::new(ABORT, message)));
        }
        let result = self.run(statement, CursorRequest { option, id, rows }, scope).await?;
        let state = self.connection_state();
        Ok(match result {
            Ok(ResultSet { columns, rows, changes, .. }) => {
                Ok(Batch { columns, rows, changes, cursor: state.has_cursor().then_some(id) })
            }
            Err(error) if error.code == TOOBIG && state.has_all_cursors() => {
                let message = format!("{} (too many cursors are open to read it in batches)", error.message);
                Err(SqlError::new(TOOBIG, message))
            }
            Err(error) => Err(error),
        })
    }
}
