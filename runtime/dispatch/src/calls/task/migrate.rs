//! Tries or applies an object's pending migrations without its guest. A dry run is a query whose writes are
//! dropped.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use shardloom_host::sql::{READ_HISTORY, SqlCall, SqlSession, Statement};
use shardloom_host::{CallError, Limits, TimeoutKind, meter_cpu};
use shardloom_objects::object::{ObjectState, scope_writes};
use shardloom_objects::transaction::Transaction;
use shardloom_objects::{Write, object_size, sql_pages};
use shardloom_protocol::migrations::{LimitUsage, MigrateCommand, MigrationReport};
use shardloom_protocol::workload::StateScope;

use super::ShardTask;
use super::call::AuthorizedCall;
use super::query::query_view;
use super::reply::{CallCompletion, empty_reply, encoded_reply};
use super::write::CallChanges;
use crate::cluster::state::ShardWriteError;
use crate::guests;

/// The share of a limit from which it is reported. The handler's own work counts towards it too.
const NEAR_LIMIT_PERCENT: u64 = 50;
/// The CPU time that applying migrations gets, unless the workload allows more. Calls wait that long.
const COMMIT_DEADLINE_MS: u32 = 10_000;

impl ShardTask {
    pub(super) async fn migrate(
        &mut self,
        cx: &AuthorizedCall<'_>,
        command: &MigrateCommand,
    ) -> CallCompletion {
        let engine = match cx.sql_engine().await {
            Ok(engine) => engine.without_backoff(),
            Err(problem) => return cx.fail(problem),
        };
        let mut limits = guests::limits(&command.limits.or(cx.workload.spec.limits));
        if command.commit {
            limits.deadline_ms = limits.deadline_ms.max(COMMIT_DEADLINE_MS);
        }
        let mut session = SqlSession::new(&engine, &limits, self.clock());
        let result = tokio::select! {
            biased;
            result = cx.run_migrations(&mut session, &limits, command) => result,
            () = cx.must_abort(self.queue.interrupts()) => return cx.complete_aborted(),
        };
        let (report, writes) = match result {
            Ok((report, writes)) if command.commit && !writes.is_empty() => (report, writes),
            Ok((report, _)) => return cx.complete_with_value(&report),
            Err(error) => return cx.complete(Err(error), Ok(Ok(empty_reply()))),
        };
        match encoded_reply(&report) {
            Ok(reply) => {
                let write_result = cx.write(CallChanges { writes, ..CallChanges::default() }, &reply).await;
                cx.complete_without_guest(cx.check_not_deleted(write_result), reply)
            }
            Err(error) => cx.read_failure(error),
        }
    }
}

impl AuthorizedCall<'_> {
    async fn run_migrations(
        &self,
        session: &mut SqlSession,
        limits: &Limits,
        command: &MigrateCommand,
    ) -> Result<(MigrationReport, Vec<Write>), ShardWriteError> {
        let key = self.key();
        let _read_guard = match &self.call.query {
            Some(query_guard) => Some(self.lock_for_query(&query_guard.object).await),
            None => None,
        };
        let head = sql_pages::key_space().key(sql_pages::HEAD_KEY);
        if query_view(self.handle, StateScope::Object, key)?.get(&head)?.is_none() {
            return Ok((MigrationReport::default(), Vec::new()));
        }
        // This view reserves none of the quota that calls share.
        let view = Arc::new(ObjectState::new(self.handle.view.clone(), key));
        let mut transaction = Transaction::new(view, limits.write_limits());
        let call = SqlCall { key, is_read_only: false, deadline: self.call.deadline };
        let applied = match session.execute(&mut transaction, call, &Statement::new(READ_HISTORY)).await {
            Ok(Ok(history)) => history.rows.len() as u32,
            // The migrations fail in the same way, unless the table is missing.
            _ => 0,
        };
        session.set_migrations(command.migrations.iter().map(Into::into).collect());
        let mut cpu = Duration::ZERO;
        let statement = Statement::default();
        let result =
            meter_cpu(pin!(session.execute(&mut transaction, call, &statement)), |used| cpu += used).await;
        let report = MigrationReport { applied: Some(applied), ..MigrationReport::default() };
        let (error, exceeds_call) = match result {
            Ok(Ok(_)) => {
                let usage = [
                    ("deadline_ms", cpu.as_millis() as u64, limits.deadline_ms.into()),
                    ("batch_bytes", transaction.batch_bytes(), limits.batch_bytes),
                    ("memory_bytes", session.memory_bytes(), limits.memory_bytes),
                ];
                let writes = scope_writes(StateScope::Object, key, transaction.into_writes());
                let near_limits = self.near_limits(usage.into(), limits, &writes)?;
                return Ok((MigrationReport { near_limits, ..report }, writes));
            }
            Ok(Err(error)) if error.is_out_of_memory() && !error.message.contains("memory_bytes allows") => {
                return Err(ShardWriteError::Busy(error.message));
            }
            Ok(Err(error)) => (
                format!("{}: {}", error.name, error.message),
                error.exceeds_call_size() || error.is_out_of_memory(),
            ),
            Err(CallError::Timeout(TimeoutKind::RunTime(ms))) => {
                (format!("the migrations did not finish within deadline_ms ({ms})"), true)
            }
            Err(error @ (CallError::Timeout(_) | CallError::Host(_))) => {
                return Err(ShardWriteError::Busy(error.to_string()));
            }
            Err(error) => (error.to_string(), false),
        };
        Ok((MigrationReport { error: Some(error), exceeds_call, ..report }, Vec::new()))
    }

    fn near_limits(
        &self,
        mut usage: Vec<(&str, u64, u64)>,
        limits: &Limits,
        writes: &[Write],
    ) -> Result<Vec<LimitUsage>, ShardWriteError> {
        let view = &*self.handle.view;
        if let Some(max) = limits.object_bytes
            && let growth @ 1.. = object_size::growth(view, self.key(), writes)?
        {
            usage.push(("object_bytes", object_size::measure(view, self.key())? + growth as u64, max));
        }
        usage.retain(|(_, used, max)| !writes.is_empty() && used * 100 >= max * NEAR_LIMIT_PERCENT);
        Ok(usage
            .into_iter()
            .map(|(limit, used, max)| LimitUsage { limit: limit.to_owned(), used, max })
            .collect())
    }
}
