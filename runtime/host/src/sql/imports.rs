//! Protects an imported database whose migration history is unknown. Another tool may have applied the
//! migrations already, and running them again could destroy rows.

use std::collections::BTreeSet;
use std::ops::Range;

use shardloom_objects::page_file::PageFile;
use shardloom_objects::sql_pages::{PAGE_BYTES, Page};
use shardloom_objects::transaction::Transaction;

use super::call_scope::CallScope;
use super::connection::Connection;
use super::error::ERROR;
use super::lexer::{quote_identifier, tokenize};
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

/// Returns whether an operator's write must leave the mark: it may load a dump into a new database, or
/// rebuild a marked one.
pub fn needs_import_mark(transaction: &Transaction) -> wasmtime::Result<bool> {
    let (file, first_page) = read_first_page(transaction)?;
    Ok(file.page_count() == 0 || first_page[MARK_RANGE] == *MARK)
}

/// Marks the object's database, if it has one.
pub fn write_import_mark(transaction: &mut Transaction) -> wasmtime::Result<()> {
    let (mut file, mut first_page) = read_first_page(transaction)?;
    let Some(stamp) = file.stamp().filter(|_| file.page_count() > 0) else { return Ok(()) };
    set_import_mark(&mut first_page);
    file.write(transaction, 1, &first_page)?.map_err(rejected)?;
    file.flush(transaction, !stamp)?.map_err(rejected)
}

fn read_first_page(transaction: &Transaction) -> wasmtime::Result<(PageFile, Page)> {
    let file = PageFile::open(transaction)?.map_err(rejected)?;
    let mut page = [0; PAGE_BYTES];
    file.read(transaction, 1, &mut page)?;
    Ok((file, page))
}

fn rejected(rejection: impl std::fmt::Debug) -> wasmtime::Error {
    wasmtime::Error::msg(format!("cannot mark the database as imported: {rejection:?}"))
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
        let probe = format!("SELECT 1 FROM {} LIMIT 1", quote_identifier(&table));
        if !connection.run(Statement::new(&probe), 0, scope).await?.is_ok_and(|result| result.rows.is_empty())
        {
            let message = format!(
                "an operator created this database without a migration history, and the migrations would \
                 change the rows of {table}. Record how many of them it already has, which may be 0: \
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
