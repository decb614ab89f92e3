//! Inserts the rows of a CSV file into a table. A cell becomes a number only if that loses nothing.

use anyhow::{Context, anyhow, bail, ensure};
use clap::Args;
use shardloom_host::sql::{SqlValue, Statement, quote_identifier};

use super::csv_file::CsvFile;
use super::csv_numbers::{
    self, REAL_DIGITS_MAX, has_leading_zero, is_plain_number, is_shortest_real, significant_digits,
};
use super::local_copy::LocalCopy;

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
    if run(&format!("PRAGMA table_info({target})"), Vec::new())?.rows.is_empty() && !flags.append {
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
    let mut columns = Vec::new();
    for (index, name) in file.columns.iter().enumerate() {
        let description =
            run(READ_COLUMN, vec![SqlValue::Text(table.to_owned()), SqlValue::Text(name.clone())])?
                .rows
                .concat();
        let Ok([SqlValue::Text(declared_type), not_null]) = <[SqlValue; 2]>::try_from(description) else {
            bail!("the header names the column {name:?}, which the table {table:?} does not have");
        };
        let column = Column { name, declared_type, is_nullable: not_null == SqlValue::Integer(0) };
        if !column.is_text() && !column.is_untyped() && !has_numbers(index) {
            csv_numbers::check_unambiguous(file, index)?;
        }
        columns.push(column);
    }
    let statement =
        format!("INSERT INTO {target} ({}) VALUES ({})", names.join(", "), vec!["?"; names.len()].join(", "));
    for row in &file.rows {
        let to_value = |(index, column): (usize, &Column<'_>)| {
            column.to_value(&row.cells[index], row.is_quoted[index] && !has_numbers(index))
        };
        let values: anyhow::Result<_> = columns.iter().enumerate().map(to_value).collect();
        let result = values
            .and_then(|values| run(&statement, values))
            .with_context(|| format!("line {}", row.line))?;
        ensure!(
            result.changes == 1,
            "line {}: the table ignores this row, as it would a duplicate",
            row.line
        );
    }
    run("COMMIT", Vec::new()).map(drop)
}

impl Column<'_> {
    fn has_type(&self, parts: &[&str]) -> bool {
        parts.iter().any(|part| self.declared_type.contains(part))
    }

    fn is_text(&self) -> bool {
        self.has_type(&["char", "clob", "text", "blob"]) && !self.has_type(&["int"])
    }

    fn is_untyped(&self) -> bool {
        matches!(&*self.declared_type, "" | "any")
    }

    /// Fails if the column's affinity would drop a plus sign, leading zeros or digits.
    fn to_value(&self, cell: &str, is_quoted: bool) -> anyhow::Result<SqlValue> {
        let text = SqlValue::Text(cell.to_owned());
        if is_quoted && (self.is_text() || self.is_untyped()) {
            return Ok(text);
        }
        if cell.is_empty() && self.is_nullable {
            return Ok(SqlValue::Null);
        }
        if self.is_untyped() {
            return Ok(cell
                .parse::<i64>()
                .ok()
                .filter(|number| number.to_string() == cell)
                .map_or(text, SqlValue::Integer));
        }
        if self.is_text() {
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
        let is_exported_real = is_shortest_real(number) || format!("{real:?}") == number;
        let is_exact = significant_digits(number) <= REAL_DIGITS_MAX
            || real.to_string() == number
            || is_exported_real
            || !is_real && number.parse::<i64>().is_ok();
        ensure!(
            is_exact && !has_leading_zero(number) && (is_plain_number(number) || is_exported_real),
            "the numeric column {:?} would change {cell:?}: use a TEXT column",
            self.name
        );
        // SQLite's conversion of text can be off in the last digit.
        Ok(if is_shortest_real(number) { SqlValue::Real(real) } else { text })
    }
}
