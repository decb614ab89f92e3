//! An operator's statement on an object's database. A read runs like a query, and a write like an edit of the
//! object's rows. The body of the reply is an [`SqlReply`].
//!
//! A statement sees the schema that a call would see, or it is rejected. Like a query, a read discards the
//! migrations that it has applied.

use std::sync::Arc;
use std::time::{Duration, Instant};

use shardloom_host::sql::{
    self as host, READ_HISTORY, ResultSet, SqlCall, SqlEngine, SqlError, SqlSession, Statement,
};
use shardloom_host::{CallError, Clock, LimitHit, Limits, StateError, StateView, Write};
use shardloom_objects::feed::FeedChange;
use shardloom_objects::object::scope_writes;
use shardloom_objects::transaction::Transaction;
use shardloom_objects::{erasure, sql_pages};
use shardloom_protocol::call::{Executed, GuestFailure};
use shardloom_protocol::migrations::MigrationScript;
use shardloom_protocol::sql::{SqlCommand, SqlReply};
use shardloom_protocol::workload::StateScope;

use super::ShardTask;
use super::call::AuthorizedCall;
use super::gate::LogEffect;
use super::query::query_view;
use super::reply::{CallCompletion, encoded_reply};
use super::write::CallChanges;
use crate::cluster::state::ShardWriteError;
use crate::guests;
use crate::problem::{Code, Problem};

/// The request header that asks for pending migrations, and the reply header with the number of applied ones.
/// They are not fields of the messages, because nodes of format level 11 must still decode those.
pub const MIGRATIONS_HEADER: &str = "shardloom-migrations";
/// The maximum size of a result. The reply must fit in a peer message of the normal class.
const RESULT_BYTES_MAX: u64 = 8 << 20;
/// SQLite's result code for a write in a read-only statement.
const SQLITE_READONLY: u32 = 8;

/// The reason why a statement has no result.
enum StatementError {
    /// The statement is at fault. The message starts with the name of an SQLite result code and a colon.
    Invalid(String),
    Failed(Problem),
}

impl From<StateError> for StatementError {
    fn from(error: StateError) -> StatementError {
        StatementError::Failed(Problem::new(Code::Internal, error.to_string()).executed(Executed::No))
    }
}

impl From<ShardWriteError> for StatementError {
    fn from(error: ShardWriteError) -> StatementError {
        let code = if error == ShardWriteError::Restoring { Code::ShardUnavailable } else { Code::Internal };
        StatementError::Failed(Problem::new(code, error.to_string()).executed(Executed::No))
    }
}

/// A statement that has succeeded, but is not logged yet.
struct StatementOutput {
    result: ResultSet,
    writes: Vec<Write>,
    had_database: bool,
    migration_count: usize,
    has_migrated: bool,
    /// Holds the quota reservation of the writes.
    _view: Arc<dyn StateView>,
    /// Holds their part of the budget for buffers.
    _session: SqlSession,
}

impl ShardTask {
    /// Runs an operator's statement, and logs its changes.
    pub(super) async fn run_sql(&mut self, cx: &AuthorizedCall<'_>, command: &SqlCommand) -> CallCompletion {
        if let Some(rejection) = cx.reject_shard_scope() {
            return rejection;
        }
        if command.is_write {
            cx.handle.recount_if_near_quota(cx.workload).await;
        }
        let clock = self.clock();
        let output = tokio::select! {
            biased;
            output = cx.execute_sql(command, clock) => output,
            () = cx.must_abort(self.queue.interrupts()) => return cx.complete_aborted(),
        };
        let unchanged = || cx.check_not_deleted(Ok(LogEffect::Unchanged));
        let StatementOutput { result, writes, had_database, migration_count, has_migrated, _view, _session } =
            match output {
                Ok(output) => output,
                Err(StatementError::Invalid(message)) => {
                    return cx.complete(unchanged(), Ok(Err(GuestFailure::Invalid(message))));
                }
                Err(StatementError::Failed(problem)) => return cx.complete(unchanged(), Err(problem)),
            };
        let reply = SqlReply {
            columns: result.columns,
            rows: result.rows.into_iter().map(|row| row.into_iter().map(Into::into).collect()).collect(),
            changes: result.changes,
            is_changed: !writes.is_empty(),
            is_created: !writes.is_empty() && !had_database,
        };
        let mut reply = match encoded_reply(&reply) {
            Ok(reply) => reply,
            Err(error) => return cx.read_failure(error),
        };
        if migration_count > 0 {
            reply.headers.push((MIGRATIONS_HEADER.to_owned(), migration_count.to_string()));
        }
        let write_result = match cx.input.reserve_reply(&reply) {
            Ok(()) if writes.is_empty() => Ok(LogEffect::Unchanged),
            Ok(()) => {
                let writes = scope_writes(StateScope::Object, cx.key(), writes);
                let changes = CallChanges {
                    writes,
                    feed: Some(FeedChange::Remove),
                    has_migrated,
                    ..CallChanges::default()
                };
                cx.write(changes, &reply).await
            }
            Err(error) => Err(error),
        };
        cx.complete_without_guest(cx.check_not_deleted(write_result), reply)
    }
}

impl AuthorizedCall<'_> {
    async fn execute_sql(
        &self,
        command: &SqlCommand,
        clock: Clock,
    ) -> Result<StatementOutput, StatementError> {
        let open_view = || -> Result<_, StatementError> {
            let view = query_view(self.handle, StateScope::Object, self.key())?;
            let has_database = view.get(&sql_pages::key_space().key(sql_pages::HEAD_KEY))?.is_some();
            if !has_database && !command.is_write {
                let problem = Problem::new(Code::NotFound, self.explain_missing_database()?);
                return Err(StatementError::Failed(problem.executed(Executed::No)));
            }
            Ok((view, has_database))
        };
        // The node may have to compile SQLite. Do that neither for a mistyped key, nor under the lock.
        if !self.handle.is_patching(self.key())? {
            open_view()?;
        }
        let engine = self.sql_engine().await.map_err(StatementError::Failed)?;
        let must_migrate = self.input.request.headers.iter().any(|(name, _)| name == MIGRATIONS_HEADER);
        let migrations = if must_migrate { self.listed_migrations().await? } else { None };
        let _read_guard = match &self.call.query {
            Some(query_guard) => Some(self.lock_for_query(&query_guard.object).await),
            None => None,
        };
        let (view, had_database) = open_view()?;

        let limits = statement_limits(guests::limits(&self.workload.spec.limits), command);
        let mut session = SqlSession::new(&engine, &limits, clock);
        let mut transaction = Transaction::new(Arc::clone(&view), limits.write_limits());
        let deadline =
            self.call.deadline.min(Instant::now() + Duration::from_millis(command.timeout_ms.into()));
        let call = SqlCall { key: self.key(), is_read_only: !command.is_write, deadline };
        let values = command.values.iter().cloned().map(Into::into).collect();
        let statement = Statement {
            text: host::with_line_feeds(&command.statement),
            values,
            names: command.names.clone(),
        };
        let mark_error = |error| StateError::new(format!("{error}"));
        let needs_mark = command.is_write && host::needs_import_mark(&transaction).map_err(mark_error)?;
        let (mut stored_count, mut migration_count) = (0, 0);
        // A write that creates the database may load a dump, which has its own schema.
        if had_database {
            let call_error = |error| from_call_error(&error, command);
            stored_count =
                count_migrations(&mut session, &mut transaction, call).await.map_err(call_error)?;
            migration_count = stored_count;
            if let Some(migrations) = &migrations {
                session.set_migrations(migrations.iter().map(Into::into).collect());
                let result = session.execute(&mut transaction, call, &Statement::default()).await;
                result.map_err(call_error)?.map_err(migration_failure)?;
                migration_count =
                    count_migrations(&mut session, &mut transaction, call).await.map_err(call_error)?;
            }
        }
        if must_migrate && command.is_write && migrations.is_none() {
            self.check_none_pending(migration_count)?;
        }
        let result = if !command.is_write {
            session.execute(&mut transaction, call, &statement).await
        } else if had_database || !statement.values.is_empty() || !host::is_dump(&statement.text) {
            session.execute_script(&mut transaction, call, &statement).await
        } else {
            let check = session.load_dump(&mut transaction, call, &statement.text).await;
            check.map(|check| check.and_then(|check| check.violation.map_or(Ok(check.result), Err)))
        };
        let result = match result {
            Ok(Ok(result)) => result,
            Ok(Err(error)) if !had_database && error.message.starts_with("no such table") => {
                let message = format!("{}; {}", describe(&error, command), self.explain_missing_database()?);
                return Err(StatementError::Invalid(message));
            }
            Ok(Err(error)) => return Err(StatementError::Invalid(describe(&error, command))),
            Err(error) => return Err(from_call_error(&error, command)),
        };
        if session.end_call().is_err() {
            let message = "SQLITE_MISUSE: the statement left a transaction open, so nothing was changed. End \
                it with COMMIT, or omit BEGIN: every request is a transaction";
            return Err(StatementError::Invalid(message.to_owned()));
        }
        if needs_mark {
            host::write_import_mark(&mut transaction).map_err(mark_error)?;
        }
        let writes = if command.is_write { transaction.into_writes() } else { Vec::new() };
        Ok(StatementOutput {
            result,
            writes,
            had_database,
            migration_count,
            has_migrated: migration_count > stored_count,
            _view: view,
            _session: session,
        })
    }

    /// Returns the migrations of the version that runs on this shard, if its component lists them.
    async fn listed_migrations(&self) -> Result<Option<Arc<[MigrationScript]>>, StatementError> {
        self.services.guests.migrations(&self.workload.spec.component).await.map_err(|error| {
            let detail =
                format!("cannot read the workload's migrations, which --skip-migrations omits: {error}");
            StatementError::Failed(Problem::new(Code::Refused, detail).executed(Executed::No))
        })
    }

    /// Rejects a write if a version that does not list its migrations may have added some. They would
    /// otherwise run after the write, and convert its values a second time.
    fn check_none_pending(&self, migration_count: usize) -> Result<(), StatementError> {
        let (name, version) = (&self.workload.name, self.workload.version);
        if migration_count == 0 || version == 1 {
            return Ok(());
        }
        let detail = format!(
            "version {version} of {name} does not list its migrations, so the object may lack some, and nothing \
             was changed. It has applied {migration_count}. If there are more, first run `shardloom migrate`. \
             Then pass --skip-migrations"
        );
        Err(StatementError::Failed(Problem::new(Code::Refused, detail).executed(Executed::No)))
    }

    pub(super) async fn sql_engine(&self) -> Result<SqlEngine, Problem> {
        let engine = self.services.guests.host().sql_engine().await.map_err(|error| {
            let detail = format!("the shard's owner, node {}, cannot run SQL: {error}", self.services.node);
            Problem::new(Code::ShardUnavailable, detail)
        })?;
        if Instant::now() >= self.call.deadline {
            let detail = "the deadline passed while the shard's owner was compiling SQLite";
            return Err(Problem::new(Code::DeadlineExceeded, detail).executed(Executed::No));
        }
        Ok(engine)
    }

    fn explain_missing_database(&self) -> Result<String, StateError> {
        explain_missing_database(&*self.handle.view, &self.workload.name, self.key())
    }
}

/// Returns the number of migrations that a database records.
async fn count_migrations(
    session: &mut SqlSession,
    transaction: &mut Transaction,
    call: SqlCall<'_>,
) -> Result<usize, CallError> {
    let history = session.execute(transaction, call, &Statement::new(READ_HISTORY)).await?;
    Ok(history.map_or(0, |history| history.rows.len()))
}

/// Explains why an object has no database. `view` has all of the workload's rows on the shard.
pub fn explain_missing_database(
    view: &dyn StateView,
    workload: &str,
    key: &str,
) -> Result<String, StateError> {
    let is_erased = erasure::Erasure::new(key).is_in_progress(view)?;
    Ok(if !is_erased && erasure::has_data(view, key)? {
        format!("{key:?} in {workload} has no SQL database; `shardloom state` shows its other data")
    } else {
        format!("{key:?} has no data in {workload}; check the key with `shardloom objects {workload}`")
    })
}

/// Returns the limits of a statement. The workload's limits on its state apply. Its limits on time, memory
/// and replies are tuned for its own calls, and must not keep an operator out.
fn statement_limits(workload_limits: Limits, command: &SqlCommand) -> Limits {
    Limits {
        deadline_ms: command.timeout_ms,
        memory_bytes: workload_limits.memory_bytes.max(Limits::default().memory_bytes),
        reply_bytes: RESULT_BYTES_MAX,
        ..workload_limits
    }
}

fn describe(error: &SqlError, command: &SqlCommand) -> String {
    let SqlError { code, name, message } = error;
    if code & 0xff == SQLITE_READONLY && !command.is_write {
        return format!("{name}: the statement tried to change the database; to allow that, pass --write");
    }
    format!("{name}: {message}")
}

fn migration_failure(error: SqlError) -> StatementError {
    let SqlError { name, message, .. } = error;
    StatementError::Invalid(format!(
        "{name}: {message}. To read or repair the database as it is stored, pass --skip-migrations"
    ))
}

fn from_call_error(error: &CallError, command: &SqlCommand) -> StatementError {
    match error {
        CallError::Timeout(_) => StatementError::Invalid(format!(
            "SQLITE_INTERRUPT: the statement was stopped after {} ms; raise --timeout, or run a query on a copy \
             from --export",
            command.timeout_ms
        )),
        CallError::Limit(LimitHit::Stack(_)) => StatementError::Invalid(
            "SQLITE_TOOBIG: the statement is nested too deeply for the stack".to_owned(),
        ),
        CallError::Limit(_) => StatementError::Failed(Problem::new(Code::Overloaded, error.to_string())),
        _ => StatementError::Failed(
            Problem::new(Code::Internal, error.to_string()).executed(Executed::RolledBack),
        ),
    }
}
