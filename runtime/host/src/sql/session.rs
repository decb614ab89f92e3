//! Runs statements without a guest, for operators and for the test host.

use std::fmt;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use shardloom_objects::transaction::Transaction;

use super::call_scope::CallScope;
use super::{
    Batch, CursorOperation, Database, Migration, OpenTransaction, ResultSet, SqlEngine, SqlError, SqlResult,
    Statement,
};
use crate::call::CallError;
use crate::clock::Clock;
use crate::cpu_time::TimeLimiter;
use crate::limits::Limits;
use crate::stop::StopReason;
use crate::transaction_slot::TransactionSlot;

/// The SQL access of a sequence of calls, with the same rules as for a guest's instance.
pub struct SqlSession {
    engine: SqlEngine,
    pub(super) database: Database,
    limits: Limits,
    clock: Clock,
    slot: TransactionSlot,
}

/// The call in which a session runs a statement.
#[derive(Clone, Copy, Debug)]
pub struct SqlCall<'a> {
    /// The object's key.
    pub key: &'a str,
    pub is_read_only: bool,
    pub deadline: Instant,
}

impl SqlSession {
    pub fn new(engine: &SqlEngine, limits: &Limits, clock: Clock) -> SqlSession {
        let (database, slot) = (Database::new(engine.clone()), TransactionSlot::default());
        SqlSession { engine: engine.clone(), database, limits: limits.clone(), clock, slot }
    }

    pub fn set_migrations(&mut self, migrations: Vec<Migration>) {
        self.database.set_migrations(migrations);
    }

    /// Returns the size of SQLite's memory, which never shrinks.
    pub fn memory_bytes(&self) -> u64 {
        self.database.memory_bytes()
    }

    pub fn is_in_transaction(&self) -> bool {
        self.database.is_in_transaction()
    }

    /// Runs a statement, which gets the whole of `deadline_ms`. All statements until [`Self::end_call`] must
    /// have the same transaction. The outer error means that the call must not commit.
    ///
    /// # Cancel safety
    /// Dropping the future leaves `transaction` without any changes.
    pub async fn execute(
        &mut self,
        transaction: &mut Transaction,
        call: SqlCall<'_>,
        statement: &Statement,
    ) -> Result<Result<ResultSet, SqlError>, CallError> {
        let statement = statement.clone();
        self.run(transaction, call, |database, scope| Box::pin(database.execute(statement, scope))).await
    }

    /// Like [`Self::execute`], but reads a result in batches.
    pub async fn use_cursor(
        &mut self,
        transaction: &mut Transaction,
        call: SqlCall<'_>,
        operation: CursorOperation,
    ) -> Result<Result<Batch, SqlError>, CallError> {
        self.run(transaction, call, |database, scope| Box::pin(database.use_cursor(operation, scope))).await
    }

    async fn run<T>(
        &mut self,
        transaction: &mut Transaction,
        call: SqlCall<'_>,
        operation: impl for<'a> FnOnce(&'a mut Database, &'a CallScope<'a>) -> BoxFuture<'a, SqlResult<T>>,
    ) -> Result<Result<T, SqlError>, CallError> {
        let _ticking = self.engine.ticker.keep_ticking();
        let mut time_limiter = TimeLimiter::new(Duration::from_millis(self.limits.deadline_ms.into()));
        let cpu_clock = time_limiter.start(Some(call.deadline));
        self.limits.value_bytes = transaction.limits().value_bytes;
        let scope = CallScope {
            key: call.key,
            is_read_only: call.is_read_only,
            limits: &self.limits,
            clock: &self.clock,
            transaction: &self.slot,
            time_limiter: &time_limiter,
        };
        self.slot.open(transaction.take());
        let result = cpu_clock.measure(operation(&mut self.database, &scope)).await;
        if let Some(lent) = self.slot.end() {
            *transaction = lent;
        }
        result.map_err(|error| match time_limiter.expired() {
            Some(kind) => CallError::Timeout(kind),
            None => StopReason::from_error(&error, self.engine.stack_bytes).into(),
        })
    }

    /// Ends the current call, or follows its `discard`. After an error, the call must not commit.
    pub fn end_call(&mut self) -> Result<(), OpenTransaction> {
        let is_open = self.database.is_in_transaction();
        self.database.detach();
        if is_open { Err(OpenTransaction) } else { Ok(()) }
    }
}

impl fmt::Debug for SqlSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SqlSession").finish_non_exhaustive()
    }
}
