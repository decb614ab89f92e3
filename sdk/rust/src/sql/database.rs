//! Statements and transactions.

use std::cell::Cell;
use std::ops::Deref;

use serde::de::DeserializeOwned;

use super::error::{Error, Result};
use super::host::{self, ResultSet};
use super::migration::Migration;
use super::params::Params;
use super::row::{Row, Rows};

thread_local! {
    /// The number of the last savepoint. Distinct names keep transactions apart if they end out of order.
    static LAST_SAVEPOINT: Cell<u64> = const { Cell::new(0) };
}

/// The SQLite database of the object whose call is running. It requires object scope.
///
/// A `Database` holds only the list of migrations, so declare it as a `const`. Its changes commit or roll
/// back with the call. The host caches prepared statements, so there is nothing to prepare, open or close.
#[derive(Debug)]
pub struct Database {
    migrations: &'static [Migration],
    /// Set for the handle of a [`Transaction`], whose statements must not run once it has ended.
    requires_transaction: bool,
}

/// A group of statements within a call, implemented as a savepoint. It rolls back on drop, unless it is
/// committed.
///
/// It dereferences to [`Database`], so transactions can be nested. All statements that run while it is open
/// belong to it, through any handle. It does not cover the call's other state, timers or messages.
#[derive(Debug)]
#[must_use = "a transaction rolls back unless it is committed"]
pub struct Transaction {
    database: Database,
    /// The name of the savepoint, until it is released.
    savepoint: Option<String>,
}

impl Database {
    /// Declares the database. An object applies the migrations that it lacks before its next statement.
    pub const fn new(migrations: &'static [Migration]) -> Database {
        Database { migrations, requires_transaction: false }
    }

    /// Runs a statement, and returns the number of rows that it inserted, updated or deleted.
    ///
    /// # Errors
    /// Fails if a parameter cannot be converted, or if the statement or a pending migration fails.
    pub fn execute(&self, statement: &str, params: impl Params) -> Result<usize> {
        Ok(usize::try_from(self.run(statement, params)?.changes).unwrap_or(usize::MAX))
    }

    /// Runs several statements without parameters, until one fails.
    ///
    /// # Errors
    /// Same as [`Database::execute`]. The earlier statements keep their effect.
    pub fn execute_batch(&self, statements: &str) -> Result<()> {
        self.run(statements, ()).map(drop)
    }

    /// Returns the rowid of the call's most recent insert, or 0 if there was none.
    ///
    /// # Errors
    /// Fails if a pending migration fails.
    pub fn last_insert_rowid(&self) -> Result<i64> {
        Ok(self.run("SELECT NULL", ())?.last_insert_rowid)
    }

    /// Runs a statement, and returns all its rows. They must fit in the limit `reply_bytes`.
    ///
    /// # Errors
    /// Same as [`Database::execute`].
    pub fn query(&self, statement: &str, params: impl Params) -> Result<Rows> {
        self.run(statement, params).map(Rows::new)
    }

    /// Runs a statement, and converts each row with `convert`.
    ///
    /// # Errors
    /// Same as [`Database::execute`], or the first error of `convert`.
    pub fn query_map<T>(
        &self,
        statement: &str,
        params: impl Params,
        mut convert: impl FnMut(&Row) -> Result<T>,
    ) -> Result<Vec<T>> {
        self.query(statement, params)?.into_iter().map(|row| convert(&row)).collect()
    }

    /// Runs a statement, and converts its first row with `convert`.
    ///
    /// # Errors
    /// Same as [`Database::query_map`], or [`Error::NoRows`].
    pub fn query_row<T>(
        &self,
        statement: &str,
        params: impl Params,
        convert: impl FnOnce(&Row) -> Result<T>,
    ) -> Result<T> {
        convert(self.query(statement, params)?.first().ok_or(Error::NoRows)?)
    }

    /// Runs a statement, and converts each row with [`Row::deserialize`].
    ///
    /// # Errors
    /// Same as [`Database::query_map`].
    pub fn query_as<T: DeserializeOwned>(&self, statement: &str, params: impl Params) -> Result<Vec<T>> {
        self.query_map(statement, params, |row| row.deserialize())
    }

    /// Runs a statement, and converts its first row with [`Row::deserialize`].
    ///
    /// # Errors
    /// Same as [`Database::query_row`].
    pub fn query_row_as<T: DeserializeOwned>(&self, statement: &str, params: impl Params) -> Result<T> {
        self.query_row(statement, params, |row| row.deserialize())
    }

    /// Starts a transaction. The call is already atomic, so use one to undo some statements and continue.
    ///
    /// # Errors
    /// Fails if a pending migration fails.
    pub fn transaction(&self) -> Result<Transaction> {
        // Restarting the count lets the host reuse its prepared statements.
        let number = if host::in_transaction() { LAST_SAVEPOINT.get() + 1 } else { 0 };
        LAST_SAVEPOINT.set(number);
        let savepoint = format!("shardloom_{number}");
        self.execute_batch(&format!("SAVEPOINT {savepoint}"))?;
        let database = Database { migrations: self.migrations, requires_transaction: true };
        Ok(Transaction { database, savepoint: Some(savepoint) })
    }

    fn run(&self, statement: &str, params: impl Params) -> Result<ResultSet> {
        if self.requires_transaction && !host::in_transaction() {
            return Err(Error::TransactionEnded);
        }
        host::execute(self.migrations, statement, params.bind()?)
    }
}

impl Transaction {
    /// Keeps the transaction's changes. They become durable when the call commits.
    ///
    /// # Errors
    /// Fails if a deferred constraint is violated or a limit is exceeded, and then rolls back. Returns
    /// [`Error::TransactionEnded`] if an earlier error has rolled the transaction back.
    pub fn commit(mut self) -> Result<()> {
        if let Some(savepoint) = &self.savepoint {
            self.execute_batch(&format!("RELEASE {savepoint}"))?;
        }
        self.savepoint = None;
        Ok(())
    }

    /// Undoes the transaction's changes, as dropping it does.
    ///
    /// # Errors
    /// Fails if an enclosing transaction has already ended this one.
    pub fn rollback(mut self) -> Result<()> {
        self.undo()
    }

    fn undo(&mut self) -> Result<()> {
        match self.savepoint.take() {
            Some(savepoint) if host::in_transaction() => {
                self.execute_batch(&format!("ROLLBACK TO {savepoint}; RELEASE {savepoint}"))
            }
            _ => Ok(()),
        }
    }
}

impl Deref for Transaction {
    type Target = Database;

    fn deref(&self) -> &Database {
        &self.database
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        // A panic rolls back the whole call. If the rollback fails, the transaction stays open, which fails
        // the call.
        if !std::thread::panicking() {
            let _ = self.undo();
        }
    }
}
