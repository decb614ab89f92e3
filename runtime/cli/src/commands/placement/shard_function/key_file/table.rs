//! Reads one column of a CSV file whose first row may be a header.

use anyhow::{Context, bail, ensure};

use super::{Column, KeyFormat, KeyList, header_note, is_header_name, trim};
use crate::csv_rows::{self, CsvRow, SAMPLE_ROWS, is_blank};

/// Returns whether the first lines of a text form a table with more than one column.
pub(super) fn has_columns(text: &str) -> bool {
    let Ok(rows) = csv_rows::read(text) else { return true };
    let mut widths = rows.take(SAMPLE_ROWS).map(|row| row.map_or(0, |row| row.cells.len()));
    widths.next().is_some_and(|first| first > 1 && widths.all(|width| width == first))
}

/// Reads the keys in the column that `format` names. If it names none, the table must have only one.
pub(super) fn read_column(text: &str, format: &KeyFormat) -> anyhow::Result<KeyList> {
    let (mut list, mut rows) = (KeyList::default(), csv_rows::read(text)?);
    let sample: Vec<CsvRow> = rows.by_ref().take(SAMPLE_ROWS).collect::<anyhow::Result<_>>()?;
    let Some((first, others)) = sample.split_first() else { return Ok(list) };
    others.iter().try_for_each(|row| check_width(row, first))?;
    let column = find_column(first, format.column.as_ref())?;
    let is_named = matches!(format.column, Some(Column::Name(_)));
    let has_header = match format.has_header {
        Some(false) if is_named => bail!("without a header, --column must be a number"),
        Some(has_header) => has_header,
        None => is_named || is_header(first, others)?,
    };
    if has_header && !is_named {
        list.notes.push(header_note(cell(first, column)));
    }

    let mut without_key = 0;
    let mut add = |row: &CsvRow| {
        // Concatenated exports repeat their header.
        if has_header && cells(row).eq(cells(first)) {
            return Ok(());
        }
        check_width(row, first)?;
        match cell(row, column) {
            "" => without_key += 1,
            key if key.contains(['\r', '\n']) => bail!("line {}: the key contains a line break", row.line),
            key => list.keys.push(key.to_owned()),
        }
        Ok(())
    };
    sample.iter().try_for_each(&mut add)?;
    rows.try_for_each(|row| add(&row?))?;
    if without_key > 0 {
        list.notes.push(format!("ignored {without_key} row(s) in which the column is empty"));
    }
    Ok(list)
}

fn check_width(row: &CsvRow, first: &CsvRow) -> anyhow::Result<()> {
    ensure!(
        row.cells.iter().skip(first.cells.len()).all(is_blank),
        "line {} has {} cells, but line {} has {}: remove any lines above the table, and quote values that \
         contain the delimiter, without a space before the quote",
        row.line,
        row.cells.len(),
        first.line,
        first.cells.len()
    );
    Ok(())
}

fn find_column(first: &CsvRow, column: Option<&Column>) -> anyhow::Result<usize> {
    let (width, columns) = (first.cells.len(), describe(first));
    match column {
        None if width == 1 => Ok(0),
        None => bail!("choose a column with --column NAME or NUMBER; {columns}"),
        Some(Column::Index(index)) if *index < width => Ok(*index),
        Some(Column::Index(index)) => bail!("there is no column {}; {columns}", index + 1),
        Some(Column::Name(name)) => {
            let normalize = |text: &str| Vec::from_iter(text.split_whitespace().map(str::to_lowercase));
            let exact = cells(first).position(|cell| cell == name);
            let index = exact
                .or_else(|| cells(first).position(|cell| normalize(cell) == normalize(name)))
                .with_context(|| format!("no column is named {name:?}; {columns}"))?;
            let namesakes = cells(first).filter(|other| *other == cell(first, index)).count();
            ensure!(namesakes == 1, "{namesakes} columns are named {name:?}: pass --column with a number");
            Ok(index)
        }
    }
}

/// Returns whether a row looks like a header: it has a typical column name, or it has no digits although
/// some column has them in nearly all other rows.
fn is_header(row: &CsvRow, others: &[CsvRow]) -> anyhow::Result<bool> {
    let width = row.cells.len();
    // Spreadsheets pad a title to the width of the table.
    let is_filled = |column| others.iter().all(|other| !cell(other, column).is_empty());
    ensure!(
        others.is_empty() || !(1..width).any(|column| cell(row, column).is_empty() && is_filled(column)),
        "line {} has empty cells, and may be a title: remove the lines above the table, or pass --header",
        row.line
    );
    let has_digit = |cell: &str| cell.contains(|letter: char| letter.is_ascii_digit());
    let is_numeric = |column| {
        let numeric = others.iter().filter(|other| has_digit(cell(other, column))).count();
        numeric > 0 && numeric * 4 >= others.len() * 3
    };
    Ok(cells(row).any(is_header_name) || !cells(row).any(has_digit) && (0..width).any(is_numeric))
}

fn describe(first: &CsvRow) -> String {
    let names = Vec::from_iter(cells(first).zip(1..).map(|(cell, number)| format!("{number} {cell:?}")));
    format!("the columns in line {} are {}", first.line, names.join(", "))
}

fn cells(row: &CsvRow) -> impl Iterator<Item = &str> {
    (0..row.cells.len()).map(|column| cell(row, column))
}

/// Returns a cell's value. The parser leaves the quotes of a cell that starts with a space.
fn cell(row: &CsvRow, column: usize) -> &str {
    let text = row.cells.get(column).unwrap_or_default();
    let value = trim(text);
    let unquoted = value.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    unquoted.filter(|_| !text.starts_with('"')).unwrap_or(value)
}
