//! Checks the foreign keys that migrations may have violated. A check of the whole database would exceed the
//! deadline on a large object, however little the migrations have changed.

use std::collections::BTreeSet;

use super::call_scope::CallScope;
use super::connection::Connection;
use super::error::CONSTRAINT_FOREIGNKEY;
use super::lexer::{quote_identifier, starts_with, statements, tokenize};
use super::table_changes::{TableChange, TableChanges};
use super::{SqlError, SqlResult, SqlValue, Statement};

const LIST_DEFINITIONS: &str = "SELECT tbl_name, sql FROM sqlite_schema WHERE sql LIKE '%replace%'";
/// One row per column of a foreign key. The last value says whether that column is generated on either side.
const LIST_REFERENCES: &str = r#"
    SELECT child.name, CAST(link.id AS TEXT), link."table", link."from", target.name,
        iif(source.hidden OR target.hidden, 'generated', '')
    FROM sqlite_schema AS child, pragma_foreign_key_list(child.name) AS link
    LEFT JOIN pragma_table_xinfo(child.name) AS source ON source.name = link."from"
    LEFT JOIN pragma_table_xinfo(link."table") AS target
        ON iif(link."to" IS NULL, target.pk = link.seq + 1, target.name = link."to" COLLATE NOCASE)
    WHERE child.type = 'table' AND child.rootpage > 0 ORDER BY 1, 2"#;
const FIND_ORPHAN: &str = r#"SELECT "table", parent FROM pragma_foreign_key_check(?) LIMIT 1"#;

/// Returns the words of the statements that rename a changed table or its columns, or add a reference.
fn altered_words(changes: &TableChanges, scripts: &str) -> BTreeSet<String> {
    let mut altered = BTreeSet::new();
    for statement in statements(scripts).filter(|statement| starts_with(statement, "alter table")) {
        let named = words(statement);
        // A later statement may rename the result of an earlier one.
        let is_changed = !altered.is_empty() || changes.0.keys().any(|table| words(table).is_subset(&named));
        if named.contains("rename") && is_changed || may_add_references(statement) {
            altered.extend(named);
        }
    }
    altered
}

/// Fails if the scripts have left a row that refers to a missing row.
pub(super) async fn check(
    scripts: &str,
    connection: &mut Connection,
    scope: &CallScope<'_>,
) -> SqlResult<()> {
    let mut changes = connection.sandbox.take_changes();
    let definitions = read(Statement::new(LIST_DEFINITIONS), connection, scope).await?;
    let references = read(Statement::new(LIST_REFERENCES), connection, scope).await?;
    let (definitions, references) = match (definitions, references) {
        (Ok(definitions), Ok(references)) => (definitions, references),
        (Err(error), _) | (_, Err(error)) => return Ok(Err(error)),
    };
    let is_changed = |table: &String| changes.0.contains_key(&table.to_ascii_lowercase());
    if may_replace_rows(scripts)
        || definitions.iter().any(|[table, sql]| is_changed(table) && may_replace_rows(sql))
    {
        changes.0.values_mut().for_each(|change| change.has_deletes = true);
    }
    let altered = altered_words(&changes, scripts);
    let change_of = |table: &str| TableChange {
        is_altered: words(table).is_subset(&altered),
        ..changes.0.get(&table.to_ascii_lowercase()).cloned().unwrap_or_default()
    };
    for columns in references.chunk_by(|first: &[String; 6], second| first[..2] == second[..2]) {
        let [child, _, parent, ..] = &columns[0];
        let Some(probe) = orphan_probe(columns, &change_of(child), &change_of(parent)) else { continue };
        if connection.run(Statement::new(&probe), 0, scope).await?.is_ok_and(|result| result.rows.is_empty())
        {
            continue;
        }
        // SQLite's own check decides. It also handles missing parents, and tables without row IDs.
        let statement =
            Statement { values: vec![SqlValue::Text(child.clone())], ..Statement::new(FIND_ORPHAN) };
        match read(statement, connection, scope).await?.as_deref() {
            Ok([]) => {}
            Ok([[table, parent], ..]) => {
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

/// Returns a query that has a row if one foreign key may be violated, or `None` if no change affects it.
fn orphan_probe(columns: &[[String; 6]], child: &TableChange, parent: &TableChange) -> Option<String> {
    if child.is_altered || parent.is_altered {
        return Some("SELECT 1".to_owned());
    }
    let mut may_lose_parents = parent.has_deletes;
    let mut may_add_children = child.has_inserts;
    let mut filters = Vec::new();
    let mut matches = Vec::new();
    for [.., from, to, generated] in columns {
        may_lose_parents |= parent.updates(to, !generated.is_empty());
        may_add_children |= child.updates(from, !generated.is_empty());
        filters.push(format!("child.{} NOT NULL", quote_identifier(from)));
        // With the plus sign, the parent's affinity applies, as it does for a foreign key.
        matches.push(format!("parent.{} = +child.{}", quote_identifier(to), quote_identifier(from)));
    }
    if !may_lose_parents {
        let (low, high) = child.rowids.unwrap_or((1, 0));
        filters.push(format!("child._rowid_ BETWEEN {low} AND {high}"));
    }
    let [child, _, parent, ..] = columns[0].each_ref().map(|name| quote_identifier(name));
    (may_lose_parents || may_add_children).then(|| {
        format!(
            "SELECT 1 FROM main.{child} AS child WHERE {} \
             AND NOT EXISTS (SELECT 1 FROM main.{parent} AS parent WHERE {}) LIMIT 1",
            filters.join(" AND "),
            matches.join(" AND ")
        )
    })
}

/// Whether SQL resolves conflicts by deleting rows, which SQLite does not report.
fn may_replace_rows(sql: &str) -> bool {
    tokenize(&sql.to_ascii_lowercase())
        .windows(2)
        .any(|pair| matches!(pair, ["or" | "conflict", "replace"] | ["replace", "into"]))
}

/// Returns whether a script may add a column whose default refers to another table. That changes no row, but
/// makes every row a child.
pub(super) fn may_add_references(script: &str) -> bool {
    let is_candidate =
        |words: BTreeSet<String>| ["add", "default", "references"].iter().all(|word| words.contains(*word));
    statements(script).map(words).any(is_candidate)
}

/// Returns the words of some SQL, in lowercase. SQL that names a table has all words of its name, however it
/// is quoted.
fn words(text: &str) -> BTreeSet<String> {
    let words = text.split(|character: char| !character.is_alphanumeric() && character != '_');
    words.filter(|word| !word.is_empty()).map(str::to_ascii_lowercase).collect()
}

/// Runs a query whose columns are text. Other values become empty strings.
async fn read<const N: usize>(
    statement: Statement,
    connection: &mut Connection,
    scope: &CallScope<'_>,
) -> SqlResult<Vec<[String; N]>> {
    let to_texts = |row: &Vec<SqlValue>| {
        std::array::from_fn(|index| match row.get(index) {
            Some(SqlValue::Text(text)) => text.clone(),
            _ => String::new(),
        })
    };
    Ok(connection.run(statement, 0, scope).await?.map(|result| result.rows.iter().map(to_texts).collect()))
}
