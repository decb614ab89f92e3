//! Inserts the rows of a CSV file into a table. A cell becomes a number only if that loses nothing.

use std::collections::{HashMap, HashSet};

use anyhow::{Context, anyhow, bail, ensure};
use clap::Args;
use shardloom_host::sql::{SqlValue, Statement, quote_identifier};

use super::csv_file::CsvFile;
use super::csv_numbers::{
    self, REAL_DIGITS_MAX, has_leading_zero, is_plain_number, is_shortest_real, significant_digits,
};
use super::local_copy::LocalCopy;
use crate::csv_rows::CsvRow;

const READ_COLUMNS: &str = r#"SELECT name, lower(type), "notnull", dflt_value FROM pragma_table_info(?)"#;
/// The most cells in a statement that inserts several rows. Its text must stay short enough to be cached.
const BATCH_CELLS_MAX: usize = 1000;
/// The longest statement that `execute.c` caches.
const CACHED_TEXT_BYTES_MAX: usize = 8 << 10;
/// The rows that share the cost of preparing a longer statement. With 2,000 columns, they use nearly all of
/// SQLite's 32,766 parameters.
const UNCACHED_BATCH_ROWS: usize = 16;
/// A longer row is inserted alone, so that an error about its size names its line.
const BATCHED_ROW_BYTES_MAX: usize = 16 << 10;

/// The values that a column's declared type asks for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ColumnKind {
    Text,
    Untyped,
    Real,
    Integral,
    /// A type such as `DATE`, which holds text too. SQLite still converts text that is a number.
    Mixed,
}

/// A column of the table.
struct Column<'a> {
    name: &'a str,
    /// The index of its value in a row of the statement.
    position: usize,
    kind: ColumnKind,
    is_nullable: bool,
    /// Whether `--number-column` names it.
    has_numbers: bool,
}

/// The flags of `--import` for a CSV file.
#[derive(Args, Default, PartialEq, Eq)]
#[group(requires = "import")]
pub(super) struct CsvFlags {
    /// The table for the rows of a CSV file. Defaults to the file's name.
    #[arg(long, value_name = "NAME")]
    pub(super) table: Option<String>,
    /// Let `--import` add the rows of a CSV file to a table that already has rows.
    #[arg(long)]
    pub(super) append: bool,
    /// Store this column of a CSV file as text, even if it has numbers. Can be repeated.
    #[arg(long, value_name = "NAME")]
    text_column: Vec<String>,
    /// Read this column of a CSV file as numbers with a decimal point, even if they are quoted or ambiguous.
    /// Can be repeated.
    #[arg(long, value_name = "NAME")]
    number_column: Vec<String>,
}

/// Creates the table if necessary. Without `--append`, it must be empty, so that a repeated command fails.
pub(super) fn insert(
    copy: &mut LocalCopy<'_>,
    file: &CsvFile,
    table: &str,
    flags: &CsvFlags,
) -> anyhow::Result<()> {
    let mut run = |text: &str, values: Vec<SqlValue>| {
        let result = copy.run(&Statement { values, ..Statement::new(text) }, copy.call())?;
        result.map_err(|error| anyhow!(error.message))
    };
    let target = quote_identifier(table);
    let names = Vec::from_iter(file.columns.iter().map(|name| quote_identifier(name)));
    let mut named_columns = flags.text_column.iter().chain(&flags.number_column);
    if let Some(name) = named_columns.find(|name| !file.columns.contains(name)) {
        bail!("the column {name:?} is not in the header");
    }
    let has_numbers = |index: usize| flags.number_column.contains(&file.columns[index]);
    let is_new = run(&format!("PRAGMA table_info({target})"), Vec::new())?.rows.is_empty() && !flags.append;
    if is_new {
        let mut definitions = Vec::new();
        for (index, name) in names.iter().enumerate() {
            let column_type = if flags.text_column.contains(&file.columns[index]) {
                "TEXT"
            } else if has_numbers(index) {
                csv_numbers::numeric_type(file, index)?
            } else {
                csv_numbers::infer_type(file, index)?
            };
            definitions.push(format!("{name} {column_type}"));
        }
        run(&format!("CREATE TABLE {target} ({})", definitions.join(", ")), Vec::new())?;
    }
    let has_rows = !run(&format!("BEGIN; SELECT 1 FROM {target} LIMIT 1"), Vec::new())?.rows.is_empty();
    ensure!(
        flags.append || !has_rows,
        "the table {table:?} already has rows: pass --append, or another --table"
    );
    let mut declared = HashMap::new();
    let mut defaults = HashSet::new();
    for (index, row) in run(READ_COLUMNS, vec![SqlValue::Text(table.to_owned())])?.rows.iter().enumerate() {
        if let [SqlValue::Text(name), SqlValue::Text(declared_type), not_null, default] = &row[..] {
            let is_nullable = *not_null == SqlValue::Integer(0);
            declared.insert(name.to_ascii_lowercase(), (index, ColumnKind::of(declared_type), is_nullable));
            defaults.extend((*default != SqlValue::Null).then(|| name.to_ascii_lowercase()));
        }
    }
    for name in &file.columns {
        defaults.remove(&name.to_ascii_lowercase());
    }
    // Only a short statement is cached, and the time to prepare one grows with the square of its names. It
    // therefore has names only if a column must get its default.
    let has_names = !defaults.is_empty();
    let mut columns = Vec::new();
    for (index, name) in file.columns.iter().enumerate() {
        let Some(&(table_index, kind, is_nullable)) = declared.get(&name.to_ascii_lowercase()) else {
            bail!(
                "the header names the column {name:?}, which is missing from the table {table:?} or is generated"
            );
        };
        if !matches!(kind, ColumnKind::Text | ColumnKind::Untyped) && !has_numbers(index) {
            csv_numbers::check_unambiguous(file, index)?;
        }
        let position = if has_names { index } else { table_index };
        columns.push(Column { name, position, kind, is_nullable, has_numbers: has_numbers(index) });
    }

    let is_short = |row: &CsvRow| row.cells.as_slice().len() <= BATCHED_ROW_BYTES_MAX;
    let runs = file.rows.chunk_by(|one, next| is_short(one) && is_short(next));
    let name_list = if has_names { format!("({})", names.join(",")) } else { String::new() };
    let width = if has_names { names.len() } else { declared.len() };
    let start = format!("INSERT INTO {target} {name_list} VALUES ");
    let parameters = format!("({})", vec!["?"; width].join(","));
    let batch_rows = if start.len() + parameters.len() > CACHED_TEXT_BYTES_MAX {
        UNCACHED_BATCH_ROWS
    } else if is_new {
        (BATCH_CELLS_MAX / columns.len()).max(1)
    } else {
        // The table may have constraints and triggers, whose errors should name one line.
        1
    };
    for rows in runs.flat_map(|rows| rows.chunks(batch_rows)) {
        let place = || match rows {
            [first, .., last] => format!("one of the lines {} to {}", first.line, last.line),
            _ => format!("line {}", rows[0].line),
        };
        let statement = start.clone() + &vec![parameters.as_str(); rows.len()].join(",");
        let result = run(&statement, to_values(rows, &columns, width)?).with_context(place)?;
        ensure!(
            result.changes == rows.len() as u64,
            "{}: the table ignores this row, as it would a duplicate",
            place()
        );
    }
    run("COMMIT", Vec::new()).map(drop)
}

fn to_values(rows: &[CsvRow], columns: &[Column<'_>], width: usize) -> anyhow::Result<Vec<SqlValue>> {
    let mut values = vec![SqlValue::Null; rows.len() * width];
    for (row, row_values) in rows.iter().zip(values.chunks_mut(width)) {
        for ((cell, is_quoted), column) in row.cells.iter().zip(&row.is_quoted).zip(columns) {
            let value = column.to_value(cell, *is_quoted && !column.has_numbers);
            row_values[column.position] = value.with_context(|| format!("line {}", row.line))?;
        }
    }
    Ok(values)
}

impl ColumnKind {
    /// `declared_type` must be in lowercase.
    fn of(declared_type: &str) -> ColumnKind {
        let has = |parts: &[&str]| parts.iter().any(|part| declared_type.contains(part));
        match declared_type {
            "" | "any" => ColumnKind::Untyped,
            _ if has(&["char", "clob", "text", "blob"]) && !has(&["int"]) => ColumnKind::Text,
            _ if has(&["real", "floa", "doub"]) => ColumnKind::Real,
            _ if has(&["int", "dec", "bool"]) => ColumnKind::Integral,
            _ => ColumnKind::Mixed,
        }
    }
}

/// Parses an integer in the form in which it would be printed.
fn parse_integer(cell: &str) -> Option<i64> {
    cell.parse().ok().filter(|_| !cell.starts_with('+') && cell != "-0" && !has_leading_zero(cell))
}

impl Column<'_> {
    /// Fails if the column's affinity would drop a plus sign, leading zeros or digits.
    fn to_value(&self, cell: &str, is_quoted: bool) -> anyhow::Result<SqlValue> {
        let text = || SqlValue::Text(cell.to_owned());
        let is_real = self.kind == ColumnKind::Real;
        match self.kind {
            ColumnKind::Text | ColumnKind::Untyped if is_quoted => return Ok(text()),
            _ if cell.is_empty() && self.is_nullable => return Ok(SqlValue::Null),
            ColumnKind::Text => return Ok(text()),
            ColumnKind::Untyped => return Ok(parse_integer(cell).map_or_else(text, SqlValue::Integer)),
            _ => {}
        }
        let number = cell.trim();
        if let Some(integer) = parse_integer(number).filter(|_| !is_real) {
            return Ok(SqlValue::Integer(integer));
        }
        let Ok(real) = number.parse::<f64>() else {
            ensure!(
                self.kind == ColumnKind::Mixed || !cell.is_empty(),
                "the column {:?} is NOT NULL, but its cell is empty",
                self.name
            );
            ensure!(
                self.kind == ColumnKind::Mixed,
                "the column {:?} is numeric, but {cell:?} is not a plain number",
                self.name
            );
            return Ok(text());
        };
        let is_shortest = is_shortest_real(number);
        let is_exported_real = is_shortest || format!("{real:?}") == number;
        let is_exact =
            significant_digits(number) <= REAL_DIGITS_MAX || is_exported_real || real.to_string() == number;
        ensure!(
            is_exact && !has_leading_zero(number) && (is_plain_number(number) || is_exported_real),
            "the numeric column {:?} would change {cell:?}: use a TEXT column",
            self.name
        );
        // SQLite's conversion of text can be off in the last digit.
        Ok(if is_shortest { SqlValue::Real(real) } else { text() })
    }
}
