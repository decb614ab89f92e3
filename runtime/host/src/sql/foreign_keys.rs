//! Checks the foreign keys that migrations may have violated. A check of the whole database would exceed the
//! deadline on a large object, however little the migrations have changed.

use std::collections::BTreeSet;

use super::call_scope::CallScope;
use super::connection::Connection;
use super::error::CONSTRAINT_FOREIGNKEY;
use super::{SqlError, SqlResult, SqlValue, Statement};

const LIST_TRIGGERS: &str = "SELECT tbl_name, sql FROM sqlite_schema WHERE type = 'trigger'";
const LIST_REFERENCES: &str = "SELECT child.name, reference.\"table\" FROM sqlite_schema AS child, \
    pragma_foreign_key_list(child.name) AS reference WHERE child.type = 'table' AND child.rootpage > 0";
const FIND_ORPHAN: &str = r#"SELECT "table", parent FROM pragma_foreign_key_check(?) LIMIT 1"#;

/// Fails if a row refers to a missing row, provided that the scripts or the triggers that they may have fired
/// name one of the two tables.
pub(super) async fn check(
    scripts: &str,
    connection: &mut Connection,
    scope: &CallScope<'_>,
) -> SqlResult<()> {
    let mut triggers = match read_pairs(Statement::new(LIST_TRIGGERS), connection, scope).await? {
        Ok(triggers) => triggers,
        Err(error) => return Ok(Err(error)),
    };
    let mut named_words = words(scripts);
    while let Some(index) = triggers.iter().position(|(table, _)| words(table).is_subset(&named_words)) {
        named_words.extend(words(&triggers.swap_remove(index).1));
    }
    let references = match read_pairs(Statement::new(LIST_REFERENCES), connection, scope).await? {
        Ok(references) => references,
        Err(error) => return Ok(Err(error)),
    };
    let is_named = |table: &str| words(table).is_subset(&named_words);
    let affected = references.into_iter().filter(|(child, parent)| is_named(child) || is_named(parent));
    for child in BTreeSet::from_iter(affected.map(|(child, _)| child)) {
        let statement = Statement { values: vec![SqlValue::Text(child)], ..Statement::new(FIND_ORPHAN) };
        match read_pairs(statement, connection, scope).await?.as_deref() {
            Ok([]) => {}
            Ok([(table, parent), ..]) => {
                let message = format!(
                    "a row of {table} refers to a missing row of {parent}; foreign key actions do not run during \
                     migrations"
                );
                return Ok(Err(SqlError::new(CONSTRAINT_FOREIGNKEY, message)));
            }
            Err(error) => return Ok(Err(error.clone())),
        }
    }
    Ok(Ok(()))
}

/// Returns whether a script may add a column whose default refers to another table. That changes no row, but
/// makes every row a child.
pub(super) fn may_add_references(script: &str) -> bool {
    let is_candidate =
        |words: BTreeSet<String>| ["add", "default", "references"].iter().all(|word| words.contains(*word));
    script.split(';').map(words).any(is_candidate)
}

/// Returns the words of some SQL, in lowercase. SQL that names a table has all words of its name, however it
/// is quoted.
fn words(text: &str) -> BTreeSet<String> {
    let words = text.split(|character: char| !character.is_alphanumeric() && character != '_');
    words.filter(|word| !word.is_empty()).map(str::to_ascii_lowercase).collect()
}

/// Runs a query that has two columns of text.
async fn read_pairs(
    statement: Statement,
    connection: &mut Connection,
    scope: &CallScope<'_>,
) -> SqlResult<Vec<(String, String)>> {
    let to_pair = |row: Vec<SqlValue>| match <[SqlValue; 2]>::try_from(row) {
        Ok([SqlValue::Text(first), SqlValue::Text(second)]) => Some((first, second)),
        _ => None,
    };
    Ok(connection
        .run(statement, 0, scope)
        .await?
        .map(|result| result.rows.into_iter().filter_map(to_pair).collect()))
}
