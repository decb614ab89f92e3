//! Applies the migrations that an object lacks, and detects those that were edited after it applied them.

use std::time::{Duration, Instant};

use shardloom_protocol::digest::Digest;
use shardloom_protocol::migrations::MigrationScript;

use super::call_scope::CallScope;
use super::connection::Connection;
use super::error::{ERROR, INTERRUPT};
use super::migration_backoff::MigrationBackoff;
use super::sandbox::MIGRATION;
use super::{Migration, SqlError, SqlResult, SqlValue, Statement, foreign_keys, imports, migration_text};

/// Reads the name and the hash of each migration that an object has applied.
pub const READ_HISTORY: &str = "SELECT name, hash FROM _shardloom_migrations ORDER BY number";
const CREATE_HISTORY: &str = "CREATE TABLE IF NOT EXISTS _shardloom_migrations \
                              (number INTEGER PRIMARY KEY, name TEXT NOT NULL, hash TEXT NOT NULL)";
const RECORD: &str = "INSERT INTO _shardloom_migrations (name, hash) VALUES (?, ?)";
const UNRECORDED_ADVICE: &str = ". If the database was imported, see `shardloom sql --mark-applied`";
const TOO_LARGE_ADVICE: &str =
    ". `shardloom migrate` or `shardloom sql --migrate` applies migrations that do not fit in a call";
/// The time for which migrations must have run to be blamed for a timeout, or half of `deadline_ms` if that
/// is less. Otherwise the handler has probably used the time, or the caller allowed little.
const TIMEOUT_BLAME_TIME: Duration = Duration::from_millis(500);

/// Returns a script that records the first `count` migrations as applied. Their records have no hash, so they
/// match any script. The last statement changes one row per new record.
pub fn mark_applied_script(count: u16) -> String {
    format!(
        "{CREATE_HISTORY}; \
         WITH RECURSIVE numbers(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < {count}) \
         INSERT OR IGNORE INTO _shardloom_migrations SELECT n, 'marked as applied', '' FROM numbers \
         WHERE n <= {count}"
    )
}

/// Returns the index of the first migration that differs from an object's record, given the stored hashes.
pub fn first_conflict(migrations: &[MigrationScript], hashes: &[String]) -> Option<usize> {
    let list = MigrationList::new(migrations.iter().map(Migration::from).collect());
    list.0.iter().zip(hashes).position(|(migration, hash)| !migration.matches(hash))
}

/// Returns the hashes that an object stores when it applies these migrations.
pub fn migration_hashes(migrations: &[MigrationScript]) -> Vec<String> {
    migrations
        .iter()
        .map(|migration| migration_text::hash(&migration_text::normalize(&migration.script)))
        .collect()
}

impl From<&MigrationScript> for Migration {
    fn from(migration: &MigrationScript) -> Migration {
        Migration { name: migration.name.clone(), script: migration.script.clone() }
    }
}

/// The migrations of an instance, oldest first.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct MigrationList(Vec<HashedMigration>);

#[derive(Debug, PartialEq, Eq)]
struct HashedMigration {
    name: String,
    script: String,
    /// The SHA-256 of `script` without surrounding whitespace, in hexadecimal.
    hash: String,
}

impl MigrationList {
    pub(super) fn new(migrations: Vec<Migration>) -> MigrationList {
        let hash = |Migration { name, script }| {
            let script = migration_text::normalize(&script);
            HashedMigration { name, hash: migration_text::hash(&script), script }
        };
        MigrationList(migrations.into_iter().map(hash).collect())
    }

    /// Brings the connection's file up to date. After an error, the caller must drop the connection, which
    /// undoes all of the migrations.
    pub(super) async fn apply(
        &self,
        connection: &mut Connection,
        backoff: &MigrationBackoff,
        scope: &CallScope<'_>,
    ) -> SqlResult<()> {
        if self.0.is_empty() {
            return Ok(Ok(()));
        }
        let history = match read_history(connection, scope).await? {
            Ok(history) => history,
            Err(error) => return Ok(Err(error)),
        };
        let is_unrecorded = history.is_none() && !connection.is_empty();
        let history = history.unwrap_or_default();
        for (number, (migration, row)) in (1..).zip(self.0.iter().zip(&history)) {
            if let Err(error) = migration.check_unchanged(number, row) {
                return Ok(Err(error));
            }
        }
        if let Some(missing @ [first, ..]) = self.0.get(history.len()..) {
            if is_unrecorded {
                let scripts =
                    missing.iter().filter_map(|migration| migration_text::executable(&migration.script).ok());
                if let Err(error) =
                    imports::check(&Vec::from_iter(scripts).join("\n;"), connection, scope).await?
                {
                    return Ok(Err(error));
                }
            }
            let inputs = digest_inputs(missing, connection, scope)?;
            let started_at = Instant::now();
            if let Err(error) = backoff.check(&inputs, started_at) {
                return Ok(Err(error));
            }
            let was_customized = connection.state().is_customized();
            let mut attempt = Attempt { backoff, inputs, scope, started_at, current: first, error: None };
            if let Err(mut error) = attempt.run(missing, connection).await? {
                if is_unrecorded && error.message.contains("already exists") {
                    error.message.push_str(UNRECORDED_ADVICE);
                }
                attempt.error = Some(error.clone());
                return Ok(Err(error));
            }
            if connection.state().is_customized() && !was_customized {
                connection.reopen();
            }
        }
        connection.restart_call();
        Ok(Ok(()))
    }
}

/// Identifies an attempt, so that a change to the database, the scripts or the limits ends its backoff.
fn digest_inputs(
    missing: &[HashedMigration],
    connection: &mut Connection,
    scope: &CallScope<'_>,
) -> wasmtime::Result<Digest> {
    let scripts = Vec::from_iter(missing.iter().map(|migration| (&migration.name, &migration.hash)));
    let inputs = (scope.key, connection.sandbox.file().stamp(), scripts, scope.limits, scope.is_read_only);
    Ok(Digest::compute(&postcard::to_vec(&inputs)?))
}

/// One attempt to apply the missing migrations. It records its failure when it is dropped, because a timeout
/// may cancel it.
struct Attempt<'a> {
    backoff: &'a MigrationBackoff,
    inputs: Digest,
    scope: &'a CallScope<'a>,
    started_at: Instant,
    current: &'a HashedMigration,
    error: Option<SqlError>,
}

impl<'a> Attempt<'a> {
    async fn run(&mut self, missing: &'a [HashedMigration], connection: &mut Connection) -> SqlResult<()> {
        let mut may_orphan_rows = false;
        connection.sandbox.take_changes();
        for (index, migration) in missing.iter().enumerate() {
            self.current = migration;
            let mut result = migration.run(connection, &mut may_orphan_rows, self.scope).await?;
            // A later migration may repair the references of an earlier one.
            if result.is_ok() && may_orphan_rows && index + 1 == missing.len() {
                let scripts = Vec::from_iter(missing.iter().map(|migration| &*migration.script)).join("\n;");
                result = foreign_keys::check(&scripts, connection, self.scope).await?;
            }
            if let Err(error) = result {
                let advice = if error.exceeds_call_size() { TOO_LARGE_ADVICE } else { "" };
                let message = format!("migration {:?} failed: {}{advice}", migration.name, error.message);
                return Ok(Err(SqlError::new(error.code, message)));
            }
        }
        Ok(Ok(()))
    }

    fn timeout_error(&self, duration: Duration) -> Option<SqlError> {
        let deadline_ms = self.scope.limits.deadline_ms;
        let blame_time = TIMEOUT_BLAME_TIME.min(Duration::from_millis(deadline_ms.into()) / 2);
        (duration >= blame_time && self.scope.time_limiter.is_out_of_time()).then(|| {
            let message = format!(
                "migration {:?} failed: it did not finish within deadline_ms ({deadline_ms}) or the request's \
                 timeout{TOO_LARGE_ADVICE}",
                self.current.name
            );
            SqlError::new(INTERRUPT, message)
        })
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        let duration = self.started_at.elapsed();
        if let Some(error) = self.error.take().or_else(|| self.timeout_error(duration)) {
            self.backoff.record(self.inputs, &error, duration, Instant::now());
        }
    }
}

impl HashedMigration {
    fn matches(&self, hash: &str) -> bool {
        hash == self.hash || hash.is_empty() || hash == migration_text::hash_before_transcoding(&self.script)
    }

    fn check_unchanged(&self, number: usize, row: &[SqlValue]) -> Result<(), SqlError> {
        let applied = match row {
            [_, SqlValue::Text(hash)] if self.matches(hash) => return Ok(()),
            [SqlValue::Text(name), _] if *name != self.name => format!("{name:?}"),
            _ => "another text".to_owned(),
        };
        let message = format!(
            "migration {number} is {:?}, but this object has applied {applied} in its place: restore the \
             applied migration, and put the change into a new one. During development, you can instead reset \
             the object with `shardloom erase`",
            self.name
        );
        Err(SqlError::new(ERROR, message))
    }

    /// Runs the script with foreign keys off, so that rebuilding a table does not cascade.
    async fn run(
        &self,
        connection: &mut Connection,
        may_orphan_rows: &mut bool,
        scope: &CallScope<'_>,
    ) -> SqlResult<()> {
        if self.script.contains('\0') {
            return Ok(Err(SqlError::new(ERROR, "the script contains a zero byte; save it as UTF-8")));
        }
        let script = match migration_text::executable(&self.script) {
            Ok(script) => script,
            Err(message) => return Ok(Err(SqlError::new(ERROR, message))),
        };
        if let Err(error) = connection.run(Statement::new(&script), MIGRATION, scope).await? {
            return Ok(Err(error));
        }
        if connection.state().is_in_transaction() {
            return Ok(Err(SqlError::new(
                ERROR,
                "the script has a BEGIN or SAVEPOINT that it does not close",
            )));
        }
        *may_orphan_rows |=
            connection.state().may_orphan_rows() || foreign_keys::may_add_references(&self.script);
        let values = vec![SqlValue::Text(self.name.clone()), SqlValue::Text(self.hash.clone())];
        for statement in [Statement::new(CREATE_HISTORY), Statement { values, ..Statement::new(RECORD) }] {
            if let Err(error) = connection.run(statement, 0, scope).await? {
                return Ok(Err(error));
            }
        }
        Ok(Ok(()))
    }
}

/// Returns `None` if the database has no table for its history.
async fn read_history(
    connection: &mut Connection,
    scope: &CallScope<'_>,
) -> SqlResult<Option<Vec<Vec<SqlValue>>>> {
    if connection.is_empty() {
        return Ok(Ok(None));
    }
    Ok(match connection.run(Statement::new(READ_HISTORY), 0, scope).await? {
        Err(error) if error.message.starts_with("no such table") => Ok(None),
        result => result.map(|result| Some(result.rows)),
    })
}
