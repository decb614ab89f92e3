//! A database that the CLI checks or changes with the nodes' SQLite, before it replaces that of an object.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use anyhow::Context;
use shardloom_api::objects::{ROWS, RowsQuery};
use shardloom_backup::files::RowSink;
use shardloom_host::sql::{Migration, SqlCall, SqlError, SqlSession, SqlValue, Statement};
use shardloom_host::{Clock, Limits};
use shardloom_objects::object::{self, ObjectState};
use shardloom_objects::sql_pages::{PAGE_BYTES, Page, PageFile};
use shardloom_objects::transaction::Transaction;
use shardloom_protocol::objects::CommitMode;
use tokio::runtime::Runtime;

use super::page_rows;
use super::page_store::PageStore;
use crate::client::{Client, LONG_TIMEOUT};
use crate::local_sql::load_engine;
use crate::staged_object::{ObjectContents, StagedRestore};

/// The run time limit. It only stops a script that never ends.
const RUN_TIME_MAX: Duration = Duration::from_secs(24 * 3600);

pub(super) struct LocalCopy<'a> {
    key: &'a str,
    transaction: Transaction,
    session: SqlSession,
    runtime: Runtime,
}

impl<'a> LocalCopy<'a> {
    /// Copies a database. `read_page` is called with consecutive numbers from 1.
    pub(super) fn load(
        key: &'a str,
        page_count: u32,
        read_page: impl FnMut(u32, &mut Page) -> anyhow::Result<()>,
    ) -> anyhow::Result<LocalCopy<'a>> {
        let mut store = PageStore::create()?;
        let prefix = object::prefix(key);
        page_rows::encode(page_count, read_page, &mut |row| {
            store.insert([&prefix[..], &row.key].concat().into(), &row.value)
        })?;
        let transaction = Transaction::unlimited(Arc::new(ObjectState::new(Arc::new(store), key)));
        let (runtime, engine) = load_engine()?;
        let limits = Limits {
            deadline_ms: RUN_TIME_MAX.as_millis().try_into()?,
            memory_bytes: Limits::MEMORY_BYTES_MAX,
            ..Limits::default()
        };
        let clock = Clock::new(|| SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default());
        Ok(LocalCopy { key, transaction, session: SqlSession::new(&engine, &limits, clock), runtime })
    }

    /// The next statement applies these migrations, with the same rules as in a call.
    pub(super) fn set_migrations(&mut self, migrations: Vec<Migration>) {
        self.session.set_migrations(migrations);
    }

    /// Runs SQL, and returns the values of all rows.
    pub(super) fn execute(&mut self, sql: &str) -> anyhow::Result<Result<Vec<SqlValue>, SqlError>> {
        let call = SqlCall { key: self.key, is_read_only: false, deadline: Instant::now() + RUN_TIME_MAX };
        let result =
            self.runtime.block_on(self.session.execute(&mut self.transaction, call, &Statement::new(sql)))?;
        Ok(result.map(|result| result.rows.concat()))
    }

    pub(super) fn bytes(&self) -> anyhow::Result<u64> {
        Ok(u64::from(PageFile::open(&self.transaction, self.key)??.page_count()) * PAGE_BYTES as u64)
    }

    /// Stores the database in the object, atomically.
    pub(super) fn upload(&self, client: &Client, workload: &str, mode: CommitMode) -> anyhow::Result<()> {
        let LocalCopy { key, transaction, .. } = self;
        let file = PageFile::open(transaction, key)??;
        let read = |sink: &mut RowSink<'_>| {
            page_rows::encode(
                file.page_count(),
                |number, page| Ok(file.read(transaction, number, page)?),
                sink,
            )
        };
        let contents =
            ObjectContents { workload, key, mode, row_count: file.page_count() as usize + 1, read: &read };
        StagedRestore::begin(client, contents)?.complete()
    }
}

/// Returns the stamp of an object's database, which every write changes, or `None` if it has no database.
pub(super) fn read_stamp(client: &Client, workload: &str, key: &str) -> anyhow::Result<Option<u128>> {
    let mut query = RowsQuery { key: key.to_owned(), summarize_sql: true, ..RowsQuery::default() };
    loop {
        let page = client.request(&ROWS, workload, &query, &(), LONG_TIMEOUT)?.value;
        if let Some(database) = page.database {
            return u128::from_str_radix(&database.stamp, 16)
                .map(Some)
                .context("the database's stamp is invalid");
        }
        let Some(next) = page.next else { return Ok(None) };
        query.after = Some(next);
    }
}
