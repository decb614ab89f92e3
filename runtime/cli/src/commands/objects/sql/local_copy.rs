//! A database that the CLI checks or changes with the nodes' SQLite, before it replaces that of an object.

use std::env;
use std::io::{BufReader, Read};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, bail};
use shardloom_api::objects::{ROWS, RowsQuery};
use shardloom_backup::files::RowSink;
use shardloom_host::sql::{
    DumpCheck, ResultSet, SqlCall, SqlError, SqlSession, SqlValue, Statement, write_import_mark,
};
use shardloom_host::{Clock, Limits};
use shardloom_objects::StateView;
use shardloom_objects::memory::MemoryState;
use shardloom_objects::object::{self, ObjectState};
use shardloom_objects::page_file::PageFile;
use shardloom_objects::sql_pages::{PAGE_BYTES, Page};
use shardloom_objects::transaction::Transaction;
use shardloom_protocol::migrations::MigrationScript;
use shardloom_protocol::objects::CommitMode;
use tokio::runtime::Runtime;

use super::download::download;
use super::page_rows;
use crate::client::{Client, LONG_TIMEOUT};
use crate::global::Global;
use crate::local_sql::load_engine;
use crate::row_file::RowFile;
use crate::staged_object::{ObjectContents, StagedRestore};

/// The run time limit. It only stops a script that never ends.
const RUN_TIME_MAX: Duration = Duration::from_secs(24 * 3600);
/// The largest result. The CLI holds it in memory to align its columns.
pub(super) const RESULT_BYTES_MAX: u64 = 256 << 20;

pub(crate) struct LocalCopy<'a> {
    key: &'a str,
    transaction: Transaction,
    session: SqlSession,
    runtime: Runtime,
}

impl<'a> LocalCopy<'a> {
    /// Copies a database. `read_page` is called with consecutive numbers from 1.
    pub(crate) fn load(
        key: &'a str,
        page_count: u32,
        read_page: impl FnMut(u32, &mut Page) -> anyhow::Result<()>,
    ) -> anyhow::Result<LocalCopy<'a>> {
        let mut store = RowFile::create()?;
        let prefix = object::prefix(key);
        page_rows::encode(page_count, read_page, &mut |row| {
            store.insert([&prefix[..], &row.key].concat().into(), &row.value)
        })?;
        LocalCopy::open(key, Arc::new(store))
    }

    pub(crate) fn empty(key: &'a str) -> anyhow::Result<LocalCopy<'a>> {
        LocalCopy::open(key, Arc::new(MemoryState::default()))
    }

    /// Copies an object's current database.
    pub(crate) fn download(global: &Global, workload: &str, key: &'a str) -> anyhow::Result<LocalCopy<'a>> {
        let mut file = tempfile::tempfile().with_context(|| {
            format!("cannot create a temporary file in {} (TMPDIR)", env::temp_dir().display())
        })?;
        let bytes = download(global, workload, key, &mut file)?;
        let mut reader = BufReader::new(file);
        LocalCopy::load(
            key,
            u32::try_from(bytes / PAGE_BYTES as u64)?,
            |_, page| Ok(reader.read_exact(page)?),
        )
    }

    /// Opens the database among a workload's rows.
    pub(crate) fn open(key: &'a str, rows: Arc<dyn StateView>) -> anyhow::Result<LocalCopy<'a>> {
        let transaction = Transaction::unlimited(Arc::new(ObjectState::new(rows, key)));
        let (runtime, engine) = load_engine()?;
        let limits = Limits {
            deadline_ms: RUN_TIME_MAX.as_millis().try_into()?,
            memory_bytes: Limits::MEMORY_BYTES_MAX,
            reply_bytes: RESULT_BYTES_MAX,
            ..Limits::default()
        };
        let clock = Clock::new(|| SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default());
        Ok(LocalCopy { key, transaction, session: SqlSession::new(&engine, &limits, clock), runtime })
    }

    /// The next statement applies these migrations, with the same rules as in a call.
    pub(crate) fn set_migrations(&mut self, migrations: &[MigrationScript]) {
        self.session.set_migrations(migrations.iter().map(Into::into).collect());
    }

    /// Returns the number of migrations that the database records, after it has applied any pending ones.
    pub(crate) fn migration_count(&mut self) -> anyhow::Result<usize> {
        match self.execute("SELECT count(*) FROM _shardloom_migrations")?.as_deref() {
            Ok([SqlValue::Integer(count)]) => Ok(usize::try_from(*count)?),
            Ok(_) => bail!("cannot count the applied migrations"),
            Err(error) if error.message.starts_with("no such table") => Ok(0),
            Err(error) => bail!("{}: {}", error.name, error.message),
        }
    }

    /// Runs SQL, and returns the values of all rows.
    pub(crate) fn execute(&mut self, sql: &str) -> anyhow::Result<Result<Vec<SqlValue>, SqlError>> {
        Ok(self.run(&Statement::new(sql), self.call())?.map(|result| result.rows.concat()))
    }

    /// Returns a call that may write, and has the longest deadline.
    pub(crate) fn call(&self) -> SqlCall<'a> {
        SqlCall { key: self.key, is_read_only: false, deadline: Instant::now() + RUN_TIME_MAX }
    }

    pub(crate) fn run(
        &mut self,
        statement: &Statement,
        call: SqlCall<'_>,
    ) -> anyhow::Result<Result<ResultSet, SqlError>> {
        Ok(self.runtime.block_on(self.session.execute(&mut self.transaction, call, statement))?)
    }

    pub(crate) fn load_dump(&mut self, dump: &str) -> anyhow::Result<Result<DumpCheck, SqlError>> {
        let call = self.call();
        Ok(self.runtime.block_on(self.session.load_dump(&mut self.transaction, call, dump))?)
    }

    pub(crate) fn mark_as_imported(&mut self) -> anyhow::Result<()> {
        self.session.end_call()?;
        write_import_mark(&mut self.transaction).map_err(|error| anyhow::anyhow!("{error}"))
    }

    pub(crate) fn bytes(&self) -> anyhow::Result<u64> {
        Ok(u64::from(PageFile::open(&self.transaction)??.page_count()) * PAGE_BYTES as u64)
    }

    /// Stores the database in the object, atomically. Returns the restore point from before the change.
    pub(crate) fn upload(
        &self,
        client: &Client,
        workload: &str,
        mode: CommitMode,
    ) -> anyhow::Result<Option<u64>> {
        let LocalCopy { key, transaction, .. } = self;
        let file = PageFile::open(transaction)??;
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
pub(crate) fn read_stamp(client: &Client, workload: &str, key: &str) -> anyhow::Result<Option<u128>> {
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
