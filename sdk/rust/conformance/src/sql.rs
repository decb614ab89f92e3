//! The SQL methods, which the HTTP conformance guest shares.

use shardloom_guest::sql::{Database, Migration, OptionalExtension, Result, named_params};

const DB: Database = Database::new(&[
    Migration::new(
        "0001_items.sql",
        "CREATE TABLE items(id INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE); CREATE TABLE copies(value);",
    ),
    Migration::new("0002_size.sql", "ALTER TABLE items ADD COLUMN size INTEGER;"),
]);

/// The smallest positive integer that an `f64` cannot represent.
const SIZE: i64 = (1 << 53) + 1;

pub(crate) fn first_text(statement: &str) -> Result<String> {
    Ok(DB.query_row(statement, (), |row| row.get(0)).optional()?.unwrap_or_default())
}

pub(crate) fn copy(query: &str) -> Result<()> {
    for value in DB.query_row(query, (), |row| Ok(row.values().to_vec()))? {
        DB.execute("INSERT INTO copies(value) VALUES (?)", [value])?;
    }
    Ok(())
}

pub(crate) fn insert(name: &str) -> Result<String> {
    let statement = "INSERT INTO items(name, size) VALUES (:name, :size)";
    let changes = DB.execute(statement, named_params! { ":size": SIZE, ":name": name })?;
    Ok(format!("{changes} {}", DB.last_insert_rowid()?))
}
