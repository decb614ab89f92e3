//! Protects an imported database whose migration history is unknown. Another tool may have applied the
//! migrations already, and running them again could destroy rows.

use std::collections::BTreeSet;
use std::ops::Range;

use shardloom_objects::sql_pages::{PAGE_BYTES, Page};

use super::call_scope::CallScope;
use super::connection::Connection;
use super::error::ERROR;
use super::{SqlError, SqlResult, SqlValue, Statement};

/// Bytes of SQLite's file header that are reserved, and that SQLite never reads. A mark there is invisible to
/// statements.
const MARK_RANGE: Range<usize> = 72..76;
const MARK: &[u8] = b"SLIM";
const LIST_TABLES: &str = "SELECT name FROM sqlite_schema WHERE type = 'table' AND rootpage > 0";

/// Marks a database as imported. The mark has no effect once the database has a migration history.
pub fn set_import_mark(first_page: &mut Page) {
    first_page[MARK_RANGE].copy_from_slice(MARK);
}

pub fn clear_import_mark(first_page: &mut Page) {
    first_page[MARK_RANGE].fill(0);
}

/// Fails if the database is imported, and the scripts would change a table that has rows.
pub(super) async fn check(
    scripts: &str,
    connection: &mut Connection,
    scope: &CallScope<'_>,
) -> SqlResult<()> {
    let mut first_page = [0; PAGE_BYTES];
    let file = connection.sandbox.file();
    scope.transaction.with(|transaction| file.read(transaction, 1, &mut first_page))??;
    if first_page[MARK_RANGE] != *MARK {
        return Ok(Ok(()));
    }
    let tables = match connection.run(Statement::new(LIST_TABLES), 0, scope).await? {
        Ok(result) => result.rows.concat(),
        Err(error) => return Ok(Err(error)),
    };
    let changed = changed_tables(scripts);
    for table in tables {
        let SqlValue::Text(table) = table else { continue };
        // A virtual table stores its rows in tables whose names start with its own.
        let name = table.to_ascii_lowercase();
        let virtual_table = name.strip_suffix("_content").or(name.strip_suffix("_rowid"));
        if !changed.contains(&name) && !virtual_table.is_some_and(|name| changed.contains(name)) {
            continue;
        }
        let probe = format!("SELECT 1 FROM \"{}\" LIMIT 1", table.replace('"', "\"\""));
        if !connection.run(Statement::new(&probe), 0, scope).await?.is_ok_and(|result| result.rows.is_empty())
        {
            let message = format!(
                "this database was imported without a migration history, and the migrations would change the \
                 rows of {table}. Record how many of them the file already has, which may be 0: \
                 `shardloom sql WORKLOAD KEY --mark-applied COUNT`"
            );
            return Ok(Err(SqlError::new(ERROR, message)));
        }
    }
    Ok(Ok(()))
}

/// Returns the lowercase names of the tables that some SQL drops, renames or writes to, including in
/// triggers.
fn changed_tables(sql: &str) -> BTreeSet<String> {
    let sql = sql.to_ascii_lowercase();
    let tokens = tokenize(&sql);
    let targets = (0..tokens.len()).filter_map(|start| match tokens[start..] {
        ["drop", "table", "if", "exists", table, ..] | ["update", "or", _, table, ..] => Some(table),
        ["drop", "table", table, ..]
        | ["delete", "from", table, ..]
        | ["update" | "into", table, ..]
        | ["alter", "table", table, "drop" | "rename", ..] => Some(table),
        _ => None,
    });
    targets
        .map(|table| match table.chars().next() {
            Some('[') => table.trim_matches(['[', ']']).to_owned(),
            Some(quote @ ('"' | '\'' | '`')) => {
                let quote = quote.to_string();
                table[1..].strip_suffix(&quote).unwrap_or_default().replace(&quote.repeat(2), &quote)
            }
            _ => table.to_owned(),
        })
        .collect()
}

/// Splits SQL into words and quoted texts. Omits comments, punctuation and schema names.
fn tokenize(mut sql: &str) -> Vec<&str> {
    let is_word =
        |character: char| character.is_alphanumeric() || "_$".contains(character) || !character.is_ascii();
    let mut tokens = Vec::new();
    while let Some(first) = sql.chars().next() {
        let through =
            |start: usize, end: &str| sql[start..].find(end).map_or(sql.len(), |at| start + at + end.len());
        let length = match first {
            _ if sql.starts_with("--") => through(2, "\n"),
            _ if sql.starts_with("/*") => through(2, "*/"),
            '[' => through(1, "]"),
            '"' | '\'' | '`' => {
                let mut end = 0;
                while sql[end..].starts_with(first) {
                    end = through(end + 1, &sql[..1]);
                }
                end
            }
            _ => sql.find(|character| !is_word(character)).unwrap_or(sql.len()).max(1),
        };
        if first == '.' {
            tokens.pop();
        } else if is_word(first) || "[\"'`".contains(first) {
            tokens.push(&sql[..length]);
        }
        sql = &sql[length..];
    }
    tokens
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_changes_however_the_table_is_named() {
        let changes = [
            "DROP TABLE @",
            "drop table if exists @",
            "DELETE /* all */ FROM @",
            "UPDATE OR IGNORE @ SET a = 1",
            "UPDATE @ SET a = 1",
            "REPLACE INTO @(a) VALUES (1)",
            "ALTER TABLE @ DROP a",
            "ALTER TABLE @ RENAME TO b",
        ];
        let additions = [
            "CREATE TABLE IF NOT EXISTS @(a)",
            "ALTER TABLE @ ADD b",
            "CREATE INDEX i ON @(a)",
            "INSERT INTO b SELECT * FROM @",
            "-- DROP TABLE @",
            "SELECT 'DROP TABLE @'",
            "CREATE TRIGGER t AFTER UPDATE ON @ BEGIN SELECT 1; END",
        ];
        for name in ["Bücher", "\"bücher\"", "`bücher`", "[bücher]", "main.bücher", "\"main\" . \"bücher\""]
        {
            for sql in changes.iter().chain(&additions) {
                let script = format!("SELECT 'it''s', 1.5; {}", sql.replace('@', name));
                assert_eq!(changed_tables(&script).contains("bücher"), changes.contains(sql), "{script}");
            }
        }
    }
}
