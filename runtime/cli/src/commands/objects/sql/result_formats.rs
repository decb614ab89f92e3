//! Renders a result set for other programs: as CSV, or as a statement that inserts its rows.

use anyhow::ensure;
use shardloom_api::sql::{JsonSqlValue, SqlResult, encode_hex};
use shardloom_api::text::is_layout;
use shardloom_host::sql::quote_identifier;
use shardloom_protocol::sql::SqlValue;

use crate::output;

pub(super) fn to_csv(result: &SqlResult) -> anyhow::Result<Vec<u8>> {
    let mut writer = csv::Writer::from_writer(Vec::new());
    writer.write_record(result.columns.iter().map(|name| to_cell(name)))?;
    for row in &result.rows {
        writer.write_record(row.iter().map(|value| match &value.0 {
            SqlValue::Null => String::new(),
            SqlValue::Text(text) => to_cell(text),
            value => to_literal(value),
        }))?;
    }
    Ok(writer.into_inner()?)
}

/// Keeps a spreadsheet from running text as a formula.
fn to_cell(text: &str) -> String {
    let is_formula = text.trim_start().starts_with(['=', '+', '-', '@']) || text.starts_with(['\t', '\r']);
    if is_formula { format!("'{text}") } else { text.to_owned() }
}

/// Returns one statement, which skips the rows whose unique keys exist.
pub(super) fn to_insert(result: &SqlResult, table: &str) -> anyhow::Result<String> {
    for (index, name) in result.columns.iter().enumerate() {
        ensure!(
            !result.columns[..index].iter().any(|other| other.eq_ignore_ascii_case(name)),
            "the result has two columns named {name:?}: select only the columns of {table:?}"
        );
    }
    if result
        .rows
        .iter()
        .flatten()
        .any(|value| matches!(&value.0, SqlValue::Text(text) if text.contains(char::REPLACEMENT_CHARACTER)))
    {
        output::print_stderr(
            "shardloom: warning: some text has U+FFFD, which replaces bytes that are not UTF-8",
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
    Ok(format!(
        "-- {} row(s)\nINSERT INTO {} ({columns}) VALUES\n{rows}\nON CONFLICT DO NOTHING;\n",
        result.rows.len(),
        quote_identifier(table)
    ))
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
