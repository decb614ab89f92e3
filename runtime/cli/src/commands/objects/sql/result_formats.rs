//! Renders a result set for other programs: as CSV, or as a script that inserts its rows.

use anyhow::{bail, ensure};
use shardloom_api::sql::{JsonSqlValue, SqlResult, encode_hex};
use shardloom_api::text::is_layout;
use shardloom_host::sql::quote_identifier;
use shardloom_protocol::sql::SqlValue;

use super::formula_escape;

/// Quotes all text, so that no delimiter of any locale splits it, and an import does not read it as a number.
pub(super) fn to_csv(result: &SqlResult) -> String {
    let quoted = |text: &str| format!("\"{}\"", formula_escape::escape(text).replace('"', "\"\""));
    let to_cell = |value: &JsonSqlValue| match &value.0 {
        SqlValue::Null => String::new(),
        SqlValue::Text(text) => quoted(text),
        // An import takes an exponent without a sign for part of a code.
        SqlValue::Real(real) if real.is_finite() && real.abs() > 1.0 => {
            format!("{real:?}").replace('e', "e+")
        }
        value => to_literal(value),
    };
    let header = Vec::from_iter(result.columns.iter().map(|name| quoted(name)));
    let rows = result.rows.iter().map(|row| Vec::from_iter(row.iter().map(to_cell)));
    [header].into_iter().chain(rows).map(|cells| cells.join(",") + "\n").collect()
}

/// Returns a script that inserts the rows that the table lacks. It fails if a different row has one of their
/// unique keys, or if the database does not have exactly `required_migrations`.
pub(super) fn to_insert(
    result: &SqlResult,
    table: &str,
    required_migrations: Option<usize>,
) -> anyhow::Result<String> {
    for (index, name) in result.columns.iter().enumerate() {
        ensure!(
            !result.columns[..index].iter().any(|other| other.eq_ignore_ascii_case(name)),
            "the result has two columns named {name:?}: select only the columns of {table:?}"
        );
    }
    let is_lossy = |value: &JsonSqlValue| matches!(&value.0, SqlValue::Text(text) if text.contains(char::REPLACEMENT_CHARACTER));
    if let Some(index) = result.rows.iter().find_map(|row| row.iter().position(is_lossy)) {
        bail!(
            "the column {:?} has U+FFFD, which may replace bytes that are not UTF-8. To copy the bytes, cast the \
             column to BLOB, and back to TEXT after the insert",
            result.columns[index]
        );
    }
    if result.rows.is_empty() {
        return Ok("-- no rows\n".to_owned());
    }
    let columns = Vec::from_iter(result.columns.iter().map(|name| quote_identifier(name))).join(", ");
    let to_tuple = |row: &Vec<JsonSqlValue>| {
        format!("  ({})", Vec::from_iter(row.iter().map(|value| to_literal(&value.0))).join(", "))
    };
    let rows = Vec::from_iter(result.rows.iter().map(to_tuple)).join(",\n");
    let is_equal = |(number, name): (usize, &String)| {
        format!("existing.{} IS saved.column{number} COLLATE BINARY", quote_identifier(name))
    };
    let is_same_row = Vec::from_iter((1..).zip(&result.columns).map(is_equal)).join(" AND ");
    let table = quote_identifier(table);
    // `OR ABORT` overrides a constraint's own `ON CONFLICT` clause.
    Ok(format!(
        "-- {} row(s). Nothing is inserted if a different row has one of their unique keys.\n{}\
         INSERT OR ABORT INTO {table} ({columns}) SELECT * FROM (VALUES\n{rows}\n) AS saved\n\
         WHERE NOT EXISTS (SELECT 1 FROM {table} AS existing WHERE {is_same_row});\n",
        result.rows.len(),
        required_migrations.map(require_migrations).unwrap_or_default()
    ))
}

/// A later migration may have changed the meaning of the values. Outside a trigger, only a constraint's name
/// can carry an error message.
fn require_migrations(count: usize) -> String {
    format!(
        "CREATE TEMP TABLE _schema(migrations CONSTRAINT \"these rows are from migration {count}, but the database \
         is not: convert them in the SELECT, and pass --skip-migrations with --inserts\" CHECK (migrations = {count}));\n\
         INSERT INTO temp._schema SELECT count(*) FROM _shardloom_migrations;\nDROP TABLE temp._schema;\n"
    )
}

fn to_literal(value: &SqlValue) -> String {
    let is_special = |character: char| character.is_control() || is_layout(character);
    let escape = |character| match character {
        '\'' | '\\' => format!("{character}{character}"),
        _ if is_special(character) => format!("\\u{:04x}", u32::from(character)),
        _ => character.to_string(),
    };
    match value {
        SqlValue::Null => "NULL".to_owned(),
        SqlValue::Integer(integer) => integer.to_string(),
        SqlValue::Real(real) => format!("{real:?}").replace("inf", "9e999"),
        SqlValue::Text(text) if text.contains(is_special) => {
            format!("unistr('{}')", String::from_iter(text.chars().map(escape)))
        }
        SqlValue::Text(text) => format!("'{}'", text.replace('\'', "''")),
        SqlValue::Blob(bytes) => format!("x'{}'", encode_hex(bytes)),
    }
}

#[cfg(test)]
mod tests {
    use super::super::csv_file::CsvFile;
    use super::*;

    #[test]
    fn inserts_reject_text_that_may_have_lost_bytes() {
        let rows = vec![vec![JsonSqlValue(SqlValue::Text("caf\u{fffd}".to_owned()))]];
        let result = SqlResult { columns: vec!["name".to_owned()], rows, ..SqlResult::default() };
        assert!(to_insert(&result, "t", None).unwrap_err().to_string().contains("U+FFFD"));
    }

    #[test]
    fn exported_text_is_inert_and_imports_unchanged() {
        let parts = ["", "a", "1", "'", "=", "+", "-", "@", " ", "\t", "\r", "\n", ";", ",", "\""];
        let texts =
            parts.iter().flat_map(|a| parts.iter().flat_map(move |b| parts.map(|c| format!("{a}{b}{c}"))));
        let texts = Vec::from_iter(texts);
        let to_row = |text: &String| {
            vec![JsonSqlValue(SqlValue::Integer(1)), JsonSqlValue(SqlValue::Text(text.clone()))]
        };
        let columns = vec!["id".to_owned(), "=text".to_owned()];
        let result = SqlResult { columns, rows: texts.iter().map(to_row).collect(), ..SqlResult::default() };
        let csv = to_csv(&result);
        for row in csv::Reader::from_reader(csv.as_bytes()).records() {
            assert!(!row.unwrap()[1].trim_start().starts_with(['=', '+', '-', '@']));
        }
        let file = CsvFile::parse(&csv).unwrap();
        assert_eq!(file.columns, result.columns);
        assert_eq!(Vec::from_iter(file.rows.iter().map(|row| &row.cells[1])), texts);
        assert!(file.rows.iter().all(|row| row.is_quoted == [false, true]));
    }
}
