//! SQLite's result codes, and the errors that the host reports with them.

use shardloom_objects::limits::Rejection;

use super::SqlError;
use crate::stop::{LimitHit, truncate};
use crate::transaction_slot::TransactionClosed;

pub(super) const ERROR: u32 = 1;
pub(super) const ABORT: u32 = 4;
pub(super) const NOMEM: u32 = 7;
pub(super) const INTERRUPT: u32 = 9;
pub(super) const FULL: u32 = 13;
pub(super) const TOOBIG: u32 = 18;
pub(super) const CONSTRAINT_FOREIGNKEY: u32 = CONSTRAINT | 3 << 8;
const MISUSE: u32 = 21;
pub(super) const RANGE: u32 = 25;
const INTERNAL: u32 = 2;
const IOERR: u32 = 10;
const CORRUPT: u32 = 11;
const CANTOPEN: u32 = 14;
const CONSTRAINT: u32 = 19;

/// The names of the primary codes, in order.
const PRIMARY_NAMES: &str = "OK ERROR INTERNAL PERM ABORT BUSY LOCKED NOMEM READONLY INTERRUPT IOERR CORRUPT \
    NOTFOUND FULL CANTOPEN PROTOCOL EMPTY SCHEMA TOOBIG CONSTRAINT MISMATCH MISUSE NOLFS AUTH FORMAT RANGE NOTADB";
/// The suffixes of the extended codes of `SQLITE_CONSTRAINT`, from 1. Programs rarely need other extended
/// names.
const CONSTRAINT_NAMES: &str =
    "CHECK COMMITHOOK FOREIGNKEY FUNCTION NOTNULL PRIMARYKEY TRIGGER UNIQUE VTAB ROWID PINNED DATATYPE";

impl SqlError {
    pub(super) fn new(code: u32, message: impl Into<String>) -> SqlError {
        let (primary, extension) = (code & 0xff, code as usize >> 8);
        let mut name =
            format!("SQLITE_{}", PRIMARY_NAMES.split(' ').nth(primary as usize).unwrap_or("ERROR"));
        let suffix = extension.checked_sub(1).and_then(|index| CONSTRAINT_NAMES.split(' ').nth(index));
        if let Some(suffix) = suffix.filter(|_| primary == CONSTRAINT) {
            name = format!("{name}_{suffix}");
        }
        SqlError { code, name, message: truncate(message.into()) }
    }

    pub(super) fn from_rejection(rejection: &Rejection) -> SqlError {
        let code = match rejection {
            Rejection::TooLarge(_) | Rejection::Quota(_) | Rejection::ObjectQuota(_) => FULL,
            Rejection::Invalid(_) | Rejection::NotGranted(_) => MISUSE,
        };
        SqlError::new(code, rejection.to_string())
    }

    pub(super) fn from_limit(hit: LimitHit) -> SqlError {
        let message = match hit {
            LimitHit::Memory(bytes) => format!("SQLite needs more memory than memory_bytes allows ({bytes})"),
            other => format!("SQLite exceeded a limit: {other}"),
        };
        SqlError::new(NOMEM, message)
    }

    /// Returns whether the statement wrote more than one call may, as opposed to exceeding the quota.
    pub fn exceeds_call_size(&self) -> bool {
        self.code == FULL && self.message.contains("batch_bytes")
    }

    pub fn is_out_of_memory(&self) -> bool {
        self.code == NOMEM
    }

    /// Returns whether SQLite may have failed to undo the statement's page writes.
    pub(super) fn is_storage_failure(&self) -> bool {
        matches!(self.code & 0xff, INTERNAL | NOMEM | IOERR | CORRUPT | FULL | CANTOPEN)
    }
}

impl From<TransactionClosed> for SqlError {
    fn from(closed: TransactionClosed) -> SqlError {
        SqlError::new(MISUSE, closed.to_string())
    }
}
