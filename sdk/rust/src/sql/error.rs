//! SQL errors.

use std::fmt;

/// The primary result code of all constraint violations.
const SQLITE_CONSTRAINT: u32 = 19;

/// The result of an SQL operation.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The error of an SQL operation. The call can continue.
///
/// `?` converts [`Error::NoRows`] to `Failure::NotFound`, and the others to `Failure::Failed`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Error {
    /// A statement or a migration failed, or exceeded a limit.
    Sqlite {
        /// SQLite's extended result code. The low 8 bits are the primary code.
        code: u32,
        /// The name of the code, such as `SQLITE_CONSTRAINT_UNIQUE`.
        name: String,
        /// The description of the failure.
        message: String,
    },
    /// A query that must return a row returned none.
    NoRows,
    /// The result has no column with the given name or index.
    InvalidColumn(String),
    /// A parameter or a column cannot be converted to the required type.
    Conversion(String),
    /// The [`Transaction`](super::Transaction) is no longer open, usually because an error rolled it back.
    TransactionEnded,
}

impl Error {
    /// Returns whether a statement violated a constraint, such as `UNIQUE`, `CHECK` or a foreign key.
    pub fn is_constraint_violation(&self) -> bool {
        matches!(self, Error::Sqlite { code, .. } if code & 0xff == SQLITE_CONSTRAINT)
    }

    /// Adds the name of the column to a conversion error.
    pub(super) fn in_column(self, column: &str) -> Error {
        match self {
            Error::Conversion(message) => Error::Conversion(format!("column `{column}`: {message}")),
            other => other,
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Sqlite { name, message, .. } => write!(f, "{name}: {message}"),
            Error::NoRows => f.write_str("the query returned no rows"),
            Error::InvalidColumn(message) | Error::Conversion(message) => f.write_str(message),
            Error::TransactionEnded => {
                f.write_str("the SQL transaction has ended: an earlier error or statement closed it")
            }
        }
    }
}

impl std::error::Error for Error {}

impl serde::de::Error for Error {
    fn custom<T: fmt::Display>(message: T) -> Error {
        Error::Conversion(message.to_string())
    }

    fn missing_field(field: &'static str) -> Error {
        Error::InvalidColumn(format!("the query has no column `{field}`: select it, or name one with AS"))
    }
}

/// Treats a missing row as `None`: `DB.query_row_as(sql, [id]).optional()?`.
pub trait OptionalExtension<T> {
    /// Converts [`Error::NoRows`] to `Ok(None)`.
    ///
    /// # Errors
    /// Returns any other error unchanged.
    fn optional(self) -> Result<Option<T>>;
}

impl<T> OptionalExtension<T> for Result<T> {
    fn optional(self) -> Result<Option<T>> {
        match self {
            Err(Error::NoRows) => Ok(None),
            result => result.map(Some),
        }
    }
}
