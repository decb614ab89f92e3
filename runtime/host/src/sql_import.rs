//! `shardloom:shard/sql`: the current object's database.

use shardloom_objects::queries::InvocationKind;
use wasmtime::format_err;

use crate::bindings::sql::shardloom::shard::sql as wit;
use crate::guest::Guest;
use crate::sql::{CallScope, Database, Migration, ResultSet, SqlResult, SqlValue, Statement};

/// Returns the database of a guest. Every guest with this import has one.
fn require(database: &mut Option<Database>) -> wasmtime::Result<&mut Database> {
    database.as_mut().ok_or_else(|| format_err!("SQLite was not loaded for this component"))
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
        let scope = CallScope {
            key: &self.key,
            is_read_only: self.purpose != InvocationKind::Call,
            limits: &self.limits,
            clock: &self.clock,
            transaction: &self.transaction,
            time_limiter: &self.time_limiter,
        };
        require(&mut self.database)?.execute(Statement { text, values, names }, &scope).await
    }

    fn in_transaction(&mut self) -> wasmtime::Result<bool> {
        Ok(require(&mut self.database)?.is_in_transaction())
    }
}
