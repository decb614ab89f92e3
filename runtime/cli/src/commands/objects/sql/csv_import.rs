//! Inserts the rows of a CSV file into a table. A cell becomes a number only if that loses nothing.

use anyhow::{Context, anyhow, bail, ensure};
use clap::Args;
use shardloom_host::sql::{SqlValue, Statement, quote_identifier};

use super::csv_file::CsvFile;
use super::local_copy::LocalCopy;
use crate::output;
use crate::shell::quote;

/// The significant digits that a real number is sure to retain.
const REAL_DIGITS_MAX: usize = 15;
const READ_COLUMN: &str =
    r#"SELECT lower(type), "notnull" FROM pragma_table_info(?) WHERE name = ? COLLATE NOCASE"#;

/// A column of the table.
struct Column<'a> {
    name: &'a str,
    /// In lowercase.
    declared_type: String,
    is_nullable: bool,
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
    if let Some(name) = flags.text_column.iter().find(|name| !file.columns.contains(name)) {
        bail!("--text-column {name:?} is not in the header");
    }
    if run(&format!("PRAGMA table_info({target})"), Vec::new())?.rows.is_empty() && !flags.append {
        let mut definitions = Vec::new();
        for (index, name) in names.iter().enumerate() {
            let column_type = if flags.text_column.contains(&file.columns[index]) {
                "TEXT"
            } else {
                infer_type(file, index)?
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
    let mut columns = Vec::new();
    for name in &file.columns {
        let description =
            run(READ_COLUMN, vec![SqlValue::Text(table.to_owned()), SqlValue::Text(name.clone())])?
                .rows
                .concat();
        let Ok([SqlValue::Text(declared_type), not_null]) = <[SqlValue; 2]>::try_from(description) else {
            bail!("the header names the column {name:?}, which the table {table:?} does not have");
        };
        columns.push(Column { name, declared_type, is_nullable: not_null == SqlValue::Integer(0) });
    }
    let statement =
        format!("INSERT INTO {target} ({}) VALUES ({})", names.join(", "), vec!["?"; names.len()].join(", "));
    for row in &file.rows {
        let values: anyhow::Result<_> =
            row.cells.iter().zip(&columns).map(|(cell, column)| column.to_value(cell)).collect();
        let result = values
            .and_then(|values| run(&statement, values))
            .with_context(|| format!("line {}", row.line))?;
        ensure!(
            result.changes == 1,
            "line {}: the table ignores this row, as it would a duplicate",
            row.line
        );
    }
    let is_escaped =
        |cell: &str| cell.strip_prefix('\'').is_some_and(|rest| rest.starts_with(['=', '+', '-', '@']));
    if let Some(row) = file.rows.iter().find(|row| row.cells.iter().any(is_escaped)) {
        output::print_stderr(format!(
            "shardloom: warning: line {} has a leading apostrophe as from --csv, which is stored. To copy rows \
             exactly, use --inserts",
            row.line
        ));
    }
    run("COMMIT", Vec::new()).map(drop)
}

/// Fails if most cells resemble numbers, but not all are plain ones.
fn infer_type(file: &CsvFile, column: usize) -> anyhow::Result<&'static str> {
    let cells = || {
        file.rows.iter().map(|row| (row.line, row.cells[column].trim())).filter(|(_, cell)| !cell.is_empty())
    };
    // Handlers in JavaScript could not read a longer number exactly.
    let is_identifier = |cell: &str| {
        is_plain_number(cell) && (has_leading_zero(cell) || significant_digits(cell) > REAL_DIGITS_MAX)
    };
    if 2 * cells().filter(|(_, cell)| resembles_number(cell)).count() <= cells().count()
        || cells().any(|(_, cell)| is_identifier(cell))
    {
        return Ok("TEXT");
    }
    if let Some((line, cell)) = cells().find(|(_, cell)| !is_plain_number(cell)) {
        let name = &file.columns[column];
        bail!(
            "line {line}: the column {name:?} has numbers, but {cell:?} is not a plain one such as -1234.5. Correct \
             it, or pass --text-column {}",
            quote(name)
        );
    }
    Ok(if cells().all(|(_, cell)| cell.parse::<i64>().is_ok()) { "INTEGER" } else { "NUMERIC" })
}

/// Excludes phone numbers such as `+4930`, and codes such as `12E3`.
fn is_plain_number(cell: &str) -> bool {
    cell.parse::<f64>().is_ok_and(f64::is_finite)
        && !cell.starts_with('+')
        && cell.split_once(['e', 'E']).is_none_or(|(_, exponent)| exponent.starts_with(['+', '-']))
}

/// Whether a cell is a number, possibly with the formatting of a spreadsheet.
fn resembles_number(cell: &str) -> bool {
    let digits = cell.trim_matches(|character| "$€£%()-− \u{a0}".contains(character));
    let is_date_or_address = digits.matches('.').count() > 1 && !digits.contains(',');
    is_plain_number(cell)
        || digits.starts_with(char::is_numeric)
            && !is_date_or_address
            && digits
                .chars()
                .all(|character| character.is_numeric() || ",.．'\u{a0}\u{202f}".contains(character))
}

fn has_leading_zero(number: &str) -> bool {
    matches!(number.trim_start_matches(['-', '+']).as_bytes(), [b'0', b'0'..=b'9', ..])
}

impl Column<'_> {
    fn has_type(&self, parts: &[&str]) -> bool {
        parts.iter().any(|part| self.declared_type.contains(part))
    }

    /// Fails if the column's affinity would drop leading zeros or digits.
    fn to_value(&self, cell: &str) -> anyhow::Result<SqlValue> {
        let text = SqlValue::Text(cell.to_owned());
        if cell.is_empty() && self.is_nullable {
            return Ok(SqlValue::Null);
        }
        if matches!(&*self.declared_type, "" | "any") {
            return Ok(cell
                .parse::<i64>()
                .ok()
                .filter(|number| number.to_string() == cell)
                .map_or(text, SqlValue::Integer));
        }
        if self.has_type(&["char", "clob", "text", "blob"]) && !self.has_type(&["int"]) {
            return Ok(text);
        }
        let is_real = self.has_type(&["real", "floa", "doub"]);
        let number = cell.trim();
        let Ok(real) = number.parse::<f64>() else {
            ensure!(
                !is_real && !self.has_type(&["int", "dec", "bool"]),
                "the column {:?} is numeric, but {cell:?} is not a plain number",
                self.name
            );
            return Ok(text);
        };
        let is_exact = significant_digits(number) <= REAL_DIGITS_MAX
            || real.to_string() == number
            || !is_real && number.parse::<i64>().is_ok();
        ensure!(
            is_exact && !has_leading_zero(number),
            "the numeric column {:?} would change {cell:?}: use a TEXT column",
            self.name
        );
        Ok(text)
    }
}

fn significant_digits(number: &str) -> usize {
    number
        .chars()
        .take_while(|character| !character.is_alphabetic())
        .filter(char::is_ascii_digit)
        .skip_while(|digit| *digit == '0')
        .count()
}
