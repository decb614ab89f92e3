//! `shardloom:shard/sql` and `sql-cursors`: the current object's database.

use shardloom_objects::queries::InvocationKind;
use wasmtime::format_err;

use crate::bindings::sql::shardloom::shard::{sql as wit, sql_cursors};
use crate::guest::Guest;
use crate::sql::{
    Batch, CallScope, CursorOperation, Database, Migration, ResultSet, SqlResult, SqlValue, Statement,
};

/// Returns the database of a guest. Every guest with this import has one.
fn require(database: &mut Option<Database>) -> wasmtime::Result<&mut Database> {
    database.as_mut().ok_or_else(|| format_err!("SQLite was not loaded for this component"))
}

impl Guest {
    fn database_and_scope(&mut self) -> wasmtime::Result<(&mut Database, CallScope<'_>)> {
        let scope = CallScope {
            key: &self.key,
            is_read_only: self.purpose != InvocationKind::Call,
            limits: &self.limits,
            clock: &self.clock,
            transaction: &self.transaction,
            time_limiter: &self.time_limiter,
        };
        Ok((require(&mut self.database)?, scope))
    }
}

impl sql_cursors::Host for Guest {
    async fn open(&mut self, text: String, values: Vec<SqlValue>, rows: u32) -> SqlResult<Batch> {
        let (database, scope) = self.database_and_scope()?;
        let statement = Statement { text, values, names: Vec::new() };
        database.use_cursor(CursorOperation::Open { statement, rows }, &scope).await
    }

    async fn read(&mut self, cursor: u64, rows: u32) -> SqlResult<Batch> {
        let (database, scope) = self.database_and_scope()?;
        database.use_cursor(CursorOperation::Read { cursor, rows }, &scope).await
    }

    async fn close(&mut self, cursor: u64) -> wasmtime::Result<()> {
        let (database, scope) = self.database_and_scope()?;
        // An SQL error means that the cursor has already ended.
        database.use_cursor(CursorOperation::Close { cursor }, &scope).await.map(drop)
    }
}

impl wit::Host for Guest {
    fn set_migrations(&mut self, migrations: Vec<Migration>) -> wasmtime::Result<()> {
        require(&mut self.database).map(|database| database.set_migrations(migrations))
    }

    async fn execute(
        &mut self,
        text: String,
        values: Vec<SqlValue>,
        names: Vec<String>,
    ) -> SqlResult<ResultSet> {
        let (database, scope) = self.database_and_scope()?;
        database.execute(Statement { text, values, names }, &scope).await
    }

    fn in_transaction(&mut self) -> wasmtime::Result<bool> {
        Ok(require(&mut self.database)?.is_in_transaction())
    }
}
