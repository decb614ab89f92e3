//! Inserts the rows of a CSV file into a table. A cell becomes a number only if that loses nothing.

use anyhow::{Context, anyhow, ensure};
use shardloom_host::sql::{SqlValue, Statement, quote_identifier};

use super::csv_file::CsvFile;
use super::local_copy::LocalCopy;

/// The significant digits that a real number is sure to retain.
const REAL_DIGITS_MAX: usize = 15;
/// Whether a column converts text to numbers, by SQLite's rules for affinity, and whether those are all real.
const READ_AFFINITY: &str = "
    SELECT type LIKE '%int%' OR NOT (type IN ('', 'ANY') OR type LIKE '%char%' OR type LIKE '%clob%'
        OR type LIKE '%text%' OR type LIKE '%blob%'), type LIKE '%real%' OR type LIKE '%floa%' OR type LIKE '%doub%'
    FROM pragma_table_info(?) WHERE name = ? COLLATE NOCASE";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Affinity {
    Text,
    Numeric,
    Real,
}

/// Creates the table if necessary. Unless `append` is set, it must be empty, so that a repeated command fails.
pub(super) fn insert(
    copy: &mut LocalCopy<'_>,
    file: &CsvFile,
    table: &str,
    append: bool,
) -> anyhow::Result<()> {
    let mut run = |text: &str, values: Vec<SqlValue>| {
        let result = copy.run(&Statement { values, ..Statement::new(text) }, copy.call())?;
        result.map(|result| result.rows.concat()).map_err(|error| anyhow!(error.message))
    };
    let target = quote_identifier(table);
    let names = Vec::from_iter(file.columns.iter().map(|name| quote_identifier(name)));
    if !append {
        let definitions = Vec::from_iter(
            names.iter().enumerate().map(|(index, name)| format!("{name} {}", infer_type(file, index))),
        );
        run(&format!("CREATE TABLE IF NOT EXISTS {target} ({})", definitions.join(", ")), Vec::new())?;
    }
    let has_rows = !run(&format!("BEGIN; SELECT 1 FROM {target} LIMIT 1"), Vec::new())?.is_empty();
    ensure!(append || !has_rows, "the table {table:?} already has rows: pass --append, or another --table");
    let mut affinities = Vec::new();
    for column in &file.columns {
        let flags =
            run(READ_AFFINITY, vec![SqlValue::Text(table.to_owned()), SqlValue::Text(column.clone())])?;
        affinities.push(match flags[..] {
            [] => {
                return Err(anyhow!(
                    "the header names the column {column:?}, which the table {table:?} does not have"
                ));
            }
            [SqlValue::Integer(0), _] => Affinity::Text,
            [_, SqlValue::Integer(0)] => Affinity::Numeric,
            _ => Affinity::Real,
        });
    }
    let statement =
        format!("INSERT INTO {target} ({}) VALUES ({})", names.join(", "), vec!["?"; names.len()].join(", "));
    for row in &file.rows {
        let values =
            row.cells.iter().zip(&affinities).zip(&file.columns).map(|((cell, affinity), column)| {
                to_value(cell, *affinity).with_context(|| {
                    format!("the numeric column {column:?} would change {cell:?}: use a TEXT column")
                })
            });
        values
            .collect::<anyhow::Result<_>>()
            .and_then(|values| run(&statement, values))
            .with_context(|| format!("line {}", row.line))?;
    }
    run("COMMIT", Vec::new()).map(drop)
}

fn infer_type(file: &CsvFile, column: usize) -> &'static str {
    let cells = || file.rows.iter().map(|row| &row.cells[column]).filter(|cell| !cell.is_empty());
    let is_integer = |cell: &str| cell.parse::<i64>().is_ok_and(|number| number.to_string() == cell);
    let is_real =
        |cell: &str| cell.parse::<f64>().is_ok_and(|number| number.is_finite() && number.to_string() == cell);
    // Handlers in JavaScript could not read a longer number exactly.
    if cells().next().is_none() || cells().any(|cell| significant_digits(cell) > REAL_DIGITS_MAX) {
        "TEXT"
    } else if cells().all(is_integer) {
        "INTEGER"
    } else if cells().all(is_real) {
        "NUMERIC"
    } else {
        "TEXT"
    }
}

/// Returns `None` if the column would drop leading zeros or digits.
fn to_value(cell: &str, affinity: Affinity) -> Option<SqlValue> {
    let number = cell.trim();
    if affinity != Affinity::Text && number.is_empty() {
        return Some(SqlValue::Null);
    }
    if affinity != Affinity::Text
        && let Ok(real) = number.parse::<f64>()
    {
        let has_leading_zero =
            matches!(number.trim_start_matches(['-', '+']).as_bytes(), [b'0', b'0'..=b'9', ..]);
        let is_exact = significant_digits(number) <= REAL_DIGITS_MAX
            || real.to_string() == number
            || affinity == Affinity::Numeric && number.parse::<i64>().is_ok();
        if has_leading_zero || !is_exact {
            return None;
        }
    }
    Some(SqlValue::Text(cell.to_owned()))
}

fn significant_digits(number: &str) -> usize {
    number
        .chars()
        .take_while(|character| !character.is_alphabetic())
        .filter(char::is_ascii_digit)
        .skip_while(|digit| *digit == '0')
        .count()
}
