//! `shardloom sql --migrate`, for migrations that exceed the limits of a call. They run on a local copy of
//! the database, which then replaces the original atomically, unless that has changed.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use std::{env, fs};

use anyhow::{Context, anyhow, bail, ensure};
use serde_json::json;
use shardloom_api::Code;
use shardloom_api::objects::{ROWS, RowsQuery};
use shardloom_api::text::decode;
use shardloom_backup::files::RowSink;
use shardloom_host::sql::{Migration, SqlCall, SqlSession, SqlValue, Statement};
use shardloom_host::{Clock, Limits};
use shardloom_objects::memory::MemoryState;
use shardloom_objects::object::{self, ObjectState};
use shardloom_objects::sql_pages::{PAGE_BYTES, PageFile};
use shardloom_objects::transaction::Transaction;
use shardloom_protocol::objects::CommitMode;

use super::local_copy::LocalCopy;
use super::{export, page_rows};
use crate::client::{Client, LONG_TIMEOUT};
use crate::global::Global;
use crate::local_sql::load_engine;
use crate::progress;
use crate::shard_work::with_retry_if;
use crate::staged_object::{ObjectContents, StagedRestore, is_rejection};

const COUNT_APPLIED: &str = "SELECT count(*) FROM _shardloom_migrations";
/// The run time limit. It only stops a script that never ends.
const RUN_TIME_MAX: Duration = Duration::from_secs(24 * 3600);

pub(super) struct Migrate {
    pub(super) workload: String,
    pub(super) key: String,
    /// All migrations of the workload, oldest first.
    pub(super) paths: Vec<PathBuf>,
}

impl Migrate {
    pub(super) fn run(self, global: &Global) -> anyhow::Result<()> {
        let Migrate { workload, key, paths } = &self;
        check_distinct(paths)?;
        check_order(paths)?;
        let migrations = paths.iter().map(|path| read_migration(path)).collect::<anyhow::Result<_>>()?;
        let client = global.client()?;
        let is_unavailable = |error: &anyhow::Error| is_rejection(error, &[Code::ShardUnavailable]);
        // Read before the download, so that any write that the copy lacks changes the stamp.
        let stamp = with_retry_if("finding the database", is_unavailable, || self.read_stamp(&client))?;
        let mut copy = self.download(global)?;
        let spinner = progress::spinner("migrating a local copy");
        let result = self.apply(&mut copy, migrations);
        spinner.finish_and_clear();
        let (count_before, count) = result.with_context(|| format!("{key:?} is unchanged"))?;
        ensure!(
            count_before <= paths.len(),
            "{key:?} is unchanged: it has applied {count_before} migrations, but you passed {} file(s). Pass \
             all of the workload's migrations, oldest first",
            paths.len()
        );
        ensure!(
            count == paths.len(),
            "{key:?} is unchanged: a script changes the table _shardloom_migrations"
        );
        if count > count_before {
            self.upload(&client, &copy, stamp)?;
        }
        let applied = &paths[count_before..];
        global.output().print(&json!({ "applied": applied, "total": count }), || {
            let lines = applied.iter().map(|path| format!("applied {}\n", path.display()));
            format!("{}{key:?} in {workload} has applied all {count} migration(s)", String::from_iter(lines))
        })
    }

    fn read_stamp(&self, client: &Client) -> anyhow::Result<u128> {
        let mut query = RowsQuery { key: self.key.clone(), summarize_sql: true, ..RowsQuery::default() };
        loop {
            let page = client.request(&ROWS, &self.workload, &query, &(), LONG_TIMEOUT)?.value;
            if let Some(database) = page.database {
                return u128::from_str_radix(&database.stamp, 16).context("the database's stamp is invalid");
            }
            let no_database = || format!("{:?} in {} has no SQL database", self.key, self.workload);
            query.after = Some(page.next.with_context(no_database)?);
        }
    }

    /// Returns a transaction on a copy of the database.
    fn download(&self, global: &Global) -> anyhow::Result<Transaction> {
        let mut file = tempfile::tempfile().with_context(|| {
            format!("cannot create a temporary file in {} (TMPDIR)", env::temp_dir().display())
        })?;
        let bytes = export::download(global, &self.workload, &self.key, &mut file)?;
        let (mut reader, mut state) = (BufReader::new(file), MemoryState::default());
        let prefix = object::prefix(&self.key);
        page_rows::encode(
            u32::try_from(bytes / PAGE_BYTES as u64)?,
            |_, page| Ok(reader.read_exact(page)?),
            &mut |row| {
                state.0.insert([&prefix[..], &row.key].concat().into(), row.value);
                Ok(())
            },
        )?;
        Ok(Transaction::unlimited(Arc::new(ObjectState::new(Arc::new(LocalCopy::new(state)), &self.key))))
    }

    /// Applies the missing migrations. Returns the numbers of recorded migrations before and after.
    fn apply(&self, copy: &mut Transaction, migrations: Vec<Migration>) -> anyhow::Result<(usize, usize)> {
        let (runtime, engine) = load_engine()?;
        let limits = Limits {
            deadline_ms: RUN_TIME_MAX.as_millis().try_into()?,
            memory_bytes: Limits::MEMORY_BYTES_MAX,
            ..Limits::default()
        };
        let clock = Clock::new(|| SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default());
        let mut session = SqlSession::new(&engine, &limits, clock);
        let call = SqlCall { key: &self.key, is_read_only: false, deadline: Instant::now() + RUN_TIME_MAX };
        let mut count_applied = |session: &mut SqlSession| match runtime.block_on(session.execute(
            copy,
            call,
            &Statement::new(COUNT_APPLIED),
        ))? {
            Ok(result) => match result.rows.concat()[..] {
                [SqlValue::Integer(count)] => Ok(usize::try_from(count)?),
                _ => bail!("cannot count the applied migrations"),
            },
            Err(error) if error.message.starts_with("no such table") => Ok(0),
            Err(error) => bail!("{}: {}", error.name, error.message),
        };
        let count_before = count_applied(&mut session)?;
        // The next statement applies them, with the same rules as in a call.
        session.set_migrations(migrations);
        Ok((count_before, count_applied(&mut session)?))
    }

    fn upload(&self, client: &Client, copy: &Transaction, stamp: u128) -> anyhow::Result<()> {
        let Migrate { workload, key, .. } = self;
        let file = PageFile::open(copy, key)??;
        let read = |sink: &mut RowSink<'_>| {
            page_rows::encode(file.page_count(), |number, page| Ok(file.read(copy, number, page)?), sink)
        };
        let (mode, row_count) = (CommitMode::Database { stamp }, file.page_count() as usize + 1);
        let contents = ObjectContents { workload, key, mode, row_count, read: &read };
        match StagedRestore::begin(client, contents).and_then(StagedRestore::complete) {
            Err(error) if is_rejection(&error, &[Code::Conflict]) => Err(anyhow!(
                "the database of {key:?} was written while its copy was migrated, so the copy was discarded. \
                 Run the command again. If calls keep writing, first deploy the version with the new migration"
            )),
            result => result.with_context(|| {
                let bytes = u64::from(file.page_count()) * PAGE_BYTES as u64;
                format!("cannot store the migrated database ({bytes} bytes, including free pages)")
            }),
        }
    }
}

/// Rejects a file that is listed twice, as by overlapping globs. It would run twice.
fn check_distinct(paths: &[PathBuf]) -> anyhow::Result<()> {
    let mut seen = HashSet::new();
    for path in paths {
        let file = fs::canonicalize(path).unwrap_or_else(|_| path.clone());
        ensure!(seen.insert(file), "{} is listed twice: pass each file once", path.display());
    }
    Ok(())
}

/// Rejects numbered files that are out of order, as when a shell puts `10_b.sql` before `9_a.sql`. Records
/// without a hash would not reveal that.
fn check_order(paths: &[PathBuf]) -> anyhow::Result<()> {
    let leading_number = |name: &OsStr| {
        let name = name.to_str()?.trim_start_matches(|letter: char| !letter.is_ascii_digit());
        name.split(|letter: char| !letter.is_ascii_digit()).next()?.parse::<u128>().ok()
    };
    for (earlier, later) in paths.iter().zip(&paths[1..]) {
        if let Some((first, second)) = earlier.iter().zip(later).find(|(first, second)| first != second)
            && let (Some(first), Some(second)) = (leading_number(first), leading_number(second))
            && first > second
        {
            bail!(
                "{} comes before {}: pass the files oldest first, for example as `$(ls -v *.sql)`",
                earlier.display(),
                later.display()
            );
        }
    }
    Ok(())
}

fn read_migration(path: &Path) -> anyhow::Result<Migration> {
    let name = path.display().to_string();
    ensure!(!path.is_dir(), "{name} is a directory: pass its files, as in {}", path.join("*.sql").display());
    let is_down = path.file_name().is_some_and(|file| format!(".{}", file.display()).ends_with(".down.sql"));
    ensure!(!is_down, "{name} reverts a migration: pass only the files that the workload applies");
    let cannot_read = || format!("cannot read {name}");
    let script = decode(&fs::read(path).with_context(cannot_read)?).with_context(cannot_read)?;
    Ok(Migration { name, script })
}
