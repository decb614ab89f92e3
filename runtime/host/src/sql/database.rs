//! Gives each call of an instance a connection to its object's database.
//!
//! Two invariants keep objects apart and their files consistent:
//!
//! 1. A connection is reused only if it has no state of its own, and its cache is of the file that the call
//!    sees. `Connection::attach` decides that.
//! 2. Pages reach the call's transaction only between SQL transactions, and all at once. If SQLite may have
//!    left the file half-written, its cache and the buffered pages are dropped. `Database::run` does
//!    both.

use std::mem::replace;
use std::sync::Arc;
use std::time::Instant;

use super::call_scope::CallScope;
use super::connection::Connection;
use super::cursors::CursorIds;
use super::error::{ERROR, FULL};
use super::idle::IdleSlot;
use super::migrations::MigrationList;
use super::sandbox::{ConnectionState, CursorRequest, DISCARD, DUMP, READ_ONLY};
use super::{Migration, ResultSet, SqlEngine, SqlError, SqlResult, Statement};

/// The largest sandbox that is retained after a call. A full page cache fits. WebAssembly memory cannot
/// shrink, so this is how the memory of a large statement is returned.
const RETAINED_BYTES_MAX: u64 = 12 << 20;

/// The SQL state of one instance.
pub(crate) struct Database {
    engine: SqlEngine,
    migrations: MigrationList,
    /// Whether statements are part of a dump.
    pub(super) is_loading_dump: bool,
    pub(super) cursor_ids: CursorIds,
    /// Created by the first statement, and absent while one runs.
    connection: Option<Box<Connection>>,
    /// Holds the connection instead after [`Database::release`].
    idle: Arc<IdleSlot<Box<Connection>>>,
}

impl Database {
    pub(crate) fn new(engine: SqlEngine) -> Database {
        Database {
            engine,
            migrations: MigrationList::default(),
            is_loading_dump: false,
            cursor_ids: CursorIds::default(),
            connection: None,
            idle: Arc::new(IdleSlot::new()),
        }
    }

    pub(crate) fn set_migrations(&mut self, migrations: Vec<Migration>) {
        let previous = replace(&mut self.migrations, MigrationList::new(migrations));
        self.connection = self.take_connection();
        if let Some(connection) = &mut self.connection {
            connection.is_migrated &= previous == self.migrations;
        }
    }

    pub(crate) fn is_in_transaction(&self) -> bool {
        self.connection_state().is_in_transaction()
    }

    pub(super) fn connection_state(&self) -> ConnectionState {
        let connection = self.connection.as_ref().filter(|connection| connection.is_attached);
        connection.map(|connection| connection.state()).unwrap_or_default()
    }

    /// Ends the use of the current file, because the call has ended or has discarded its changes.
    pub(crate) fn detach(&mut self) {
        self.cursor_ids.end_call();
        self.connection.take_if(|connection| connection.sandbox.memory_bytes() > RETAINED_BYTES_MAX);
        if let Some(connection) = &mut self.connection {
            connection.is_attached = false;
        }
    }

    /// Ends a call, and lets the host drop the connection before the next one.
    pub(crate) fn release(&mut self) {
        self.detach();
        if let Some(connection) = self.connection.take() {
            self.engine.idle.put(&self.idle, connection, Instant::now());
        }
    }

    fn take_connection(&mut self) -> Option<Box<Connection>> {
        self.connection.take().or_else(|| self.idle.take())
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        match &self.connection {
            Some(connection) => connection.sandbox.memory_bytes(),
            None => self.idle.inspect(|connection| connection.sandbox.memory_bytes()).unwrap_or(0),
        }
    }

    /// Runs a statement, after any migrations that the object lacks.
    ///
    /// # Cancel safety
    /// Dropping the future drops the connection and its open transaction.
    pub(crate) async fn execute(
        &mut self,
        statement: Statement,
        scope: &CallScope<'_>,
    ) -> SqlResult<ResultSet> {
        self.run(statement, CursorRequest::default(), scope).await
    }

    pub(super) async fn run(
        &mut self,
        statement: Statement,
        cursor: CursorRequest,
        scope: &CallScope<'_>,
    ) -> SqlResult<ResultSet> {
        if let Err(closed) = scope.transaction.with(|_| Ok(()))? {
            return Ok(Err(closed.into()));
        }
        if statement.text.contains('\0') {
            return Ok(Err(SqlError::new(ERROR, "the statement contains a zero byte")));
        }
        let result = match self.connect(scope).await? {
            Ok(mut connection) => {
                let options = if scope.is_read_only {
                    READ_ONLY
                } else if self.is_loading_dump {
                    DUMP
                } else {
                    0
                };
                let mut result = connection.run_with_cursor(statement, options, cursor, scope).await?;
                let mut is_usable = !result.as_ref().is_err_and(SqlError::is_storage_failure);
                if is_usable && let Err(error) = connection.sandbox.flush()? {
                    is_usable = false;
                    result = Err(error);
                }
                // The temporary tables and settings must last until the call ends.
                if result.as_ref().is_err_and(|error| error.code == FULL)
                    && connection.state().is_customized()
                    && !scope.is_read_only
                {
                    is_usable = Box::pin(connection.run(Statement::default(), DISCARD, scope)).await?.is_ok();
                }
                self.connection = is_usable.then_some(connection);
                result
            }
            Err(error) => Err(error),
        };
        let is_open = self.is_in_transaction();
        // If the response has started meanwhile, there is nothing left to commit.
        let _ = scope.transaction.with(|transaction| {
            transaction.has_open_sql_transaction = is_open;
            Ok(())
        })?;
        Ok(result)
    }

    /// Takes the connection, attached to the call's file and migrated.
    async fn connect(&mut self, scope: &CallScope<'_>) -> SqlResult<Box<Connection>> {
        let mut connection = match self.take_connection() {
            Some(connection) if connection.is_attached => connection,
            previous => match Connection::attach(previous, &self.engine, scope).await? {
                Ok(connection) => connection,
                Err(error) => return Ok(Err(error)),
            },
        };
        if !connection.is_migrated && !connection.state().is_in_transaction() {
            // Boxed because most statements do not need it.
            let backoff = &self.engine.migration_backoff;
            if let Err(error) = Box::pin(self.migrations.apply(&mut connection, backoff, scope)).await? {
                return Ok(Err(error));
            }
            connection.is_migrated = true;
            // Otherwise a full shard would block even the statements that free space.
            connection.sandbox.exempt_from_quotas();
            return Ok(connection.sandbox.flush()?.map(|()| connection));
        }
        Ok(Ok(connection))
    }
}
