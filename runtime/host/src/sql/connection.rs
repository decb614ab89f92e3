//! A sandbox's connection, and the conditions under which another call may reuse it.

use std::mem::{replace, take};

use shardloom_objects::page_file::PageFile;

use super::call_scope::CallScope;
use super::sandbox::{ConnectionState, CursorRequest, NEW_CALL, REOPEN, Sandbox};
use super::{ResultSet, SqlEngine, SqlError, SqlResult, Statement};

/// A sandbox, and what is known about its connection.
pub(super) struct Connection {
    pub(super) sandbox: Sandbox,
    /// Whether the sandbox's file is that of the current call.
    pub(super) is_attached: bool,
    /// Whether the file has all of the instance's migrations.
    pub(super) is_migrated: bool,
    /// The options that the next run needs.
    next_options: u32,
}

impl Connection {
    /// Gives the call's file to the previous connection, or to a new one. The next run reopens the database
    /// unless the connection's cache is still valid.
    pub(super) async fn attach(
        previous: Option<Box<Connection>>,
        engine: &SqlEngine,
        scope: &CallScope<'_>,
    ) -> SqlResult<Box<Connection>> {
        let file = match scope.transaction.with(|transaction| PageFile::open(transaction))?? {
            Ok(file) => file,
            Err(rejection) => return Ok(Err(SqlError::from_rejection(&rejection))),
        };
        let Some(mut connection) = previous else {
            return Ok(Box::pin(Sandbox::new(engine, file, scope)).await?.map(|sandbox| {
                Box::new(Connection { sandbox, is_attached: true, is_migrated: false, next_options: REOPEN })
            }));
        };
        let (stamp, state) = (file.stamp(), connection.state());
        let cached_stamp = replace(connection.sandbox.file(), file).stamp();
        if stamp.is_none() || stamp != cached_stamp || state.is_in_transaction() || state.is_customized() {
            connection.reopen();
            connection.is_migrated = false;
        }
        connection.next_options |= NEW_CALL;
        connection.is_attached = true;
        Ok(Ok(connection))
    }

    pub(super) fn state(&self) -> ConnectionState {
        self.sandbox.connection
    }

    pub(super) fn is_empty(&mut self) -> bool {
        self.sandbox.file().page_count() == 0
    }

    pub(super) async fn run(
        &mut self,
        statement: Statement,
        options: u32,
        scope: &CallScope<'_>,
    ) -> SqlResult<ResultSet> {
        self.run_with_cursor(statement, options, CursorRequest::default(), scope).await
    }

    pub(super) async fn run_with_cursor(
        &mut self,
        statement: Statement,
        options: u32,
        cursor: CursorRequest,
        scope: &CallScope<'_>,
    ) -> SqlResult<ResultSet> {
        self.sandbox.run(statement, options | take(&mut self.next_options), cursor, scope).await
    }

    /// Makes the next statement start without temporary objects and changed settings.
    pub(super) fn reopen(&mut self) {
        self.next_options |= REOPEN;
        self.sandbox.connection = ConnectionState::default();
    }

    /// Makes the next statement behave like the call's first.
    pub(super) fn restart_call(&mut self) {
        self.next_options |= NEW_CALL;
    }
}
