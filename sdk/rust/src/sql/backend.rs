//! The interface that a node and the test host implement.

use super::error::Result;
use super::migration::Migration;
use super::params::Bindings;
use super::value::Value;

/// The result of a statement, as in `wit/sql.wit`.
pub(crate) struct ResultSet {
    pub(crate) columns: Vec<String>,
    pub(crate) column_types: Vec<String>,
    pub(crate) rows: Vec<Vec<Value>>,
    pub(crate) changes: u64,
    pub(crate) last_insert_rowid: i64,
}

/// The host side of `wit/sql.wit`.
pub(crate) trait SqlHost {
    fn set_migrations(&self, migrations: &[Migration]);

    fn execute(&self, statement: &str, bindings: Bindings) -> Result<ResultSet>;

    fn in_transaction(&self) -> bool;

    /// Replaces the record of the migrations that were last set, and returns the previous one.
    fn swap_migrations(&self, migrations: &'static [Migration]) -> &'static [Migration];
}
