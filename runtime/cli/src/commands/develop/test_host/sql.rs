//! The test host's SQL commands, which run the same SQLite as a node.

use std::cell::OnceCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use shardloom_host::sql::{Migration, OpenTransaction, SqlCall, SqlEngine, SqlSession, SqlValue, Statement};
use shardloom_host::{Clock, Limits};
use shardloom_objects::test_host::TestCall;
use tokio::runtime::Runtime;

use super::codec::{LineBuilder, LineReader};
use crate::local_sql::load_engine;

/// The wall time of a statement. It is shorter than the minute that an SDK waits for a response.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(50);

/// The SQL state of a test host.
#[derive(Default)]
pub(super) struct TestSql {
    /// Loaded on first use, and shared by all workloads and across resets.
    engine: Rc<OnceCell<(Runtime, SqlEngine)>>,
    migrations: Vec<Migration>,
    /// The sessions of the current call and of a query nested in it.
    sessions: [Option<SqlSession>; 2],
    /// The simulated time in Unix milliseconds.
    now: Arc<AtomicU64>,
}

/// The circumstances of a statement.
pub(super) struct SqlContext {
    pub(super) is_nested: bool,
    pub(super) is_read_only: bool,
    pub(super) limits: Limits,
    pub(super) now: u64,
}

impl TestSql {
    /// Returns an empty state with the same compiled SQLite.
    pub(super) fn share_engine(&self) -> TestSql {
        TestSql { engine: Rc::clone(&self.engine), ..TestSql::default() }
    }

    pub(super) fn set_migrations(&mut self, mut args: LineReader<'_>) -> anyhow::Result<()> {
        self.migrations.clear();
        while let Some(name) = args.optional()? {
            self.migrations.push(Migration { name, script: args.next()? });
        }
        for session in self.sessions.iter_mut().flatten() {
            session.set_migrations(self.migrations.clone());
        }
        Ok(())
    }

    pub(super) fn is_in_transaction(&self, is_nested: bool) -> bool {
        self.sessions[usize::from(is_nested)].as_ref().is_some_and(SqlSession::is_in_transaction)
    }

    /// Ends a call. The next one gets a new session, because the test may change the limits in between.
    pub(super) fn end_call(&mut self, is_nested: bool) -> Result<(), OpenTransaction> {
        self.sessions[usize::from(is_nested)].take().map_or(Ok(()), |mut session| session.end_call())
    }

    pub(super) fn execute(
        &mut self,
        args: LineReader<'_>,
        call: &mut TestCall,
        context: &SqlContext,
    ) -> anyhow::Result<LineBuilder> {
        let statement = read_statement(args)?;
        let (runtime, engine) = match self.engine.get() {
            Some(loaded) => loaded,
            None => load_engine().map(|loaded| self.engine.get_or_init(|| loaded))?,
        };
        self.now.store(context.now, Ordering::Relaxed);
        let session = self.sessions[usize::from(context.is_nested)].get_or_insert_with(|| {
            let now = Arc::clone(&self.now);
            let clock = Clock::new(move || Duration::from_millis(now.load(Ordering::Relaxed)));
            let mut session = SqlSession::new(engine, &context.limits, clock);
            session.set_migrations(self.migrations.clone());
            session
        });
        let deadline = Instant::now() + STATEMENT_TIMEOUT;
        let sql_call = SqlCall { key: &call.key, is_read_only: context.is_read_only, deadline };
        Ok(match runtime.block_on(session.execute(&mut call.transaction, sql_call, &statement))? {
            Ok(result) => {
                let line = LineBuilder::ok().text(result.changes).text(result.last_insert_rowid);
                let columns = result.columns.iter().zip(&result.column_types);
                let line = line.text(result.columns.len());
                let line = columns.fold(line, |line, (name, column_type)| line.text(name).text(column_type));
                result.rows.iter().flatten().map(encode_value).fold(line, LineBuilder::bytes)
            }
            Err(error) => LineBuilder::new("sql-error").text(error.code).text(error.name).text(error.message),
        })
    }
}

fn read_statement(mut args: LineReader<'_>) -> anyhow::Result<Statement> {
    let mut statement = Statement::new(args.next::<String>()?);
    for _ in 0..args.next::<usize>()? {
        statement.names.push(args.next()?);
    }
    while let Some(value) = args.optional_bytes()? {
        statement.values.push(decode_value(&value)?);
    }
    Ok(statement)
}

fn decode_value(value: &[u8]) -> anyhow::Result<SqlValue> {
    Ok(match value {
        [b'n'] => SqlValue::Null,
        [b'i', data @ ..] => SqlValue::Integer(i64::from_be_bytes(data.try_into()?)),
        [b'r', data @ ..] => SqlValue::Real(f64::from_be_bytes(data.try_into()?)),
        [b't', data @ ..] => {
            SqlValue::Text(str::from_utf8(data).context("a text is not valid UTF-8")?.into())
        }
        [b'b', data @ ..] => SqlValue::Blob(data.to_vec()),
        _ => bail!("an SQL value must start with n, i, r, t or b"),
    })
}

fn encode_value(value: &SqlValue) -> Vec<u8> {
    let tagged = |tag: u8, data: &[u8]| [&[tag], data].concat();
    match value {
        SqlValue::Null => tagged(b'n', &[]),
        SqlValue::Integer(integer) => tagged(b'i', &integer.to_be_bytes()),
        SqlValue::Real(real) => tagged(b'r', &real.to_be_bytes()),
        SqlValue::Text(text) => tagged(b't', text.as_bytes()),
        SqlValue::Blob(blob) => tagged(b'b', blob),
    }
}
