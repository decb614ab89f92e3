//! Applies the migrations that an object lacks, and detects those that were edited after it applied them.

use std::num::NonZeroU16;

use super::call_scope::CallScope;
use super::connection::Connection;
use super::error::{ERROR, FULL};
use super::sandbox::MIGRATION;
use super::{Migration, SqlError, SqlResult, SqlValue, Statement, foreign_keys};
use crate::digest::Digest;

const READ_HISTORY: &str = "SELECT name, hash FROM _shardloom_migrations ORDER BY number";
const CREATE_HISTORY: &str = "CREATE TABLE IF NOT EXISTS _shardloom_migrations \
                              (number INTEGER PRIMARY KEY, name TEXT NOT NULL, hash TEXT NOT NULL)";
const RECORD: &str = "INSERT INTO _shardloom_migrations (name, hash) VALUES (?, ?)";
const TOO_LARGE_ADVICE: &str = ". `shardloom sql --migrate` applies migrations that do not fit in a call";

/// Returns a script that records the first `count` migrations as applied. Their records have no hash, so they
/// match any script. The last statement changes one row per new record.
pub fn mark_applied_script(count: NonZeroU16) -> String {
    format!(
        "{CREATE_HISTORY}; \
         WITH RECURSIVE numbers(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < {count}) \
         INSERT OR IGNORE INTO _shardloom_migrations SELECT n, 'marked as applied', '' FROM numbers"
    )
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
            // A checkout on another system must not look like an edit.
            let script = without_down_sections(script.trim_start_matches('\u{feff}')).replace("\r\n", "\n");
            HashedMigration { name, hash: Digest::compute(script.trim().as_bytes()).to_string(), script }
        };
        MigrationList(migrations.into_iter().map(hash).collect())
    }

    /// Brings the connection's file up to date. After an error, the caller must drop the connection, which
    /// undoes all of the migrations.
    pub(super) async fn apply(&self, connection: &mut Connection, scope: &CallScope<'_>) -> SqlResult<()> {
        if self.0.is_empty() {
            return Ok(Ok(()));
        }
        let history = match read_history(connection, scope).await? {
            Ok(history) => history,
            Err(error) => return Ok(Err(error)),
        };
        for (number, (migration, row)) in (1..).zip(self.0.iter().zip(&history)) {
            if let Err(error) = migration.check_unchanged(number, row) {
                return Ok(Err(error));
            }
        }
        let missing = self.0.get(history.len()..).unwrap_or_default();
        let mut may_orphan_rows = false;
        for (index, migration) in missing.iter().enumerate() {
            let mut result = migration.run(connection, &mut may_orphan_rows, scope).await?;
            // A later migration may repair the references of an earlier one.
            if result.is_ok() && may_orphan_rows && index + 1 == missing.len() {
                let scripts = Vec::from_iter(missing.iter().map(|migration| &*migration.script)).join("\n");
                result = foreign_keys::check(&scripts, connection, scope).await?;
            }
            if let Err(error) = result {
                let advice = if error.code == FULL { TOO_LARGE_ADVICE } else { "" };
                let message = format!("migration {:?} failed: {}{advice}", migration.name, error.message);
                return Ok(Err(SqlError::new(error.code, message)));
            }
        }
        connection.restart_call();
        Ok(Ok(()))
    }
}

impl HashedMigration {
    fn check_unchanged(&self, number: usize, row: &[SqlValue]) -> Result<(), SqlError> {
        let applied = match row {
            [_, SqlValue::Text(hash)] if *hash == self.hash || hash.is_empty() => return Ok(()),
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
        if let Err(error) = connection.run(Statement::new(&self.script), MIGRATION, scope).await? {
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

/// Blanks the sections that revert a script, as goose, sql-migrate, dbmate and the npm package `sqlite` mark
/// them. Line numbers stay the same.
fn without_down_sections(script: &str) -> String {
    let (has_up_section, mut is_down) = (script.lines().any(|line| starts_section(line, "up")), false);
    let mut is_kept = |line: &str| {
        // On its own, `-- down` may be an ordinary comment.
        let starts_down = starts_section(line, "down") && (has_up_section || line.contains(['+', ':']));
        is_down = starts_down || is_down && !starts_section(line, "up");
        !is_down
    };
    script.split_inclusive('\n').map(|line| if is_kept(line) { line } else { "\n" }).collect()
}

fn starts_section(line: &str, direction: &str) -> bool {
    let Some(comment) = line.trim_start().strip_prefix("--").map(str::to_lowercase) else { return false };
    match Vec::from_iter(comment.split_whitespace())[..] {
        ["+goose" | "+migrate", word, ..] => word == direction,
        [word] if word == direction => true,
        [word, ..] => word.strip_prefix("migrate:") == Some(direction),
        [] => false,
    }
}

async fn read_history(connection: &mut Connection, scope: &CallScope<'_>) -> SqlResult<Vec<Vec<SqlValue>>> {
    if connection.is_empty() {
        return Ok(Ok(Vec::new()));
    }
    Ok(match connection.run(Statement::new(READ_HISTORY), 0, scope).await? {
        Err(error) if error.message.starts_with("no such table") => Ok(Vec::new()),
        result => result.map(|result| result.rows),
    })
}
