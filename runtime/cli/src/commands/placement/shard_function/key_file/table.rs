//! Reads one column of a CSV file whose delimiter and header row are not known in advance.

use std::collections::BTreeMap;

use anyhow::{Context, bail, ensure};
use csv::{Reader, ReaderBuilder, StringRecord};

use super::{Column, KeyFormat, KeyList, header_note, is_header_name, trim};

/// The possible delimiters. In a tie the last wins, since commas are the most likely to be part of a value.
const DELIMITERS: [u8; 4] = [b'|', b',', b';', b'\t'];
/// The delimiter for a table with one column. It does not occur in text.
const NO_DELIMITER: u8 = 0;
/// The number of rows from which the layout is detected.
const SAMPLE_ROWS: usize = 100;

/// The first rows of a file, as one delimiter splits them.
struct TableSample {
    delimiter: u8,
    rows: Vec<Vec<String>>,
}

/// The location of the keys in a table.
struct TableLayout {
    delimiter: u8,
    column: usize,
    /// The number of title and header rows.
    skipped_rows: usize,
    header: Option<Vec<String>>,
}

/// Returns whether nearly all lines of a text have the same number of columns, and more than one.
pub(super) fn has_columns(text: &str) -> bool {
    let sample = TableSample::detect(text);
    let (rows, width) = sample.usual_width();
    width > 1 && rows * 10 >= sample.rows.len() * 9
}

/// Reads the keys in the column that `format` names. If it names none, the table must have only one.
pub(super) fn read_column(text: &str, format: &KeyFormat) -> anyhow::Result<KeyList> {
    let mut list = KeyList::default();
    let layout = match &format.column {
        Some(Column::Name(name)) => {
            ensure!(format.has_header != Some(false), "without a header, --column must be a number");
            layout_by_name(text, name)?
        }
        column => {
            let index = if let Some(Column::Index(index)) = column { Some(*index) } else { None };
            let layout = layout_by_index(text, index, format.has_header)?;
            list.notes.extend(
                layout.header.iter().filter_map(|row| row.get(layout.column)).map(|cell| header_note(cell)),
            );
            layout
        }
    };
    let (mut reader, mut record) = (reader(text, layout.delimiter), StringRecord::new());
    let (mut rows, mut without_key, mut last_start) = (0, 0, 0);
    while reader.read_record(&mut record)? {
        last_start = record.position().map_or(0, |position| position.byte() as usize);
        if is_filler(&record) {
            continue;
        }
        rows += 1;
        // Concatenated exports repeat their header.
        if rows <= layout.skipped_rows
            || layout.header.as_ref().is_some_and(|header| record.iter().map(cell).eq(header))
        {
            continue;
        }
        match record.get(layout.column).map_or("", cell) {
            "" => without_key += 1,
            key if key.contains('\n') => {
                bail!(
                    "line {}: the key contains a line break; is a quote not closed?",
                    line_at(text, last_start)
                )
            }
            key => list.keys.push(key.to_owned()),
        }
    }
    // An unclosed quote makes the rest of the file part of one row.
    let last_row = text.get(last_start..).unwrap_or_default().trim();
    let is_unclosed = last_row.contains('\n') && last_row.matches('"').count() % 2 == 1;
    ensure!(!is_unclosed, "line {}: a quote is not closed", line_at(text, last_start));
    if without_key > 0 {
        list.notes.push(format!("ignored {without_key} row(s) in which the column is empty"));
    }
    Ok(list)
}

/// Finds the first row that has a cell with this name, under the delimiter that gives it the most columns.
fn layout_by_name(text: &str, name: &str) -> anyhow::Result<TableLayout> {
    let normalize = |text: &str| text.to_lowercase().split_whitespace().collect::<Vec<_>>().join(" ");
    let wanted = normalize(name);
    let find_header = |delimiter| {
        TableSample::new(text, delimiter).rows.into_iter().zip(1..).find_map(|(row, skipped_rows)| {
            let exact = row.iter().position(|cell| cell == name);
            let column = exact.or_else(|| row.iter().position(|cell| normalize(cell) == wanted))?;
            let delimiter = if row.len() == 1 { NO_DELIMITER } else { delimiter };
            Some(TableLayout { delimiter, column, skipped_rows, header: Some(row) })
        })
    };
    let layouts = DELIMITERS.into_iter().filter_map(find_header);
    let layout = layouts.max_by_key(|layout| layout.header.as_ref().map(Vec::len));
    let layout = layout
        .with_context(|| format!("no column is named {name:?}; {}", TableSample::detect(text).describe()))?;
    let header = layout.header.as_deref().unwrap_or_default();
    let namesakes = header.iter().filter(|cell| **cell == header[layout.column]).count();
    ensure!(namesakes == 1, "{namesakes} columns are named {name:?}: pass --column with a number");
    Ok(layout)
}

fn layout_by_index(
    text: &str,
    index: Option<usize>,
    has_header: Option<bool>,
) -> anyhow::Result<TableLayout> {
    let sample = TableSample::detect(text);
    let (width, column) = (sample.usual_width().1, index.unwrap_or(0));
    ensure!(
        index.is_some() || width == 1,
        "choose a column with --column NAME or NUMBER; {}",
        sample.describe()
    );
    ensure!(column < width, "there is no column {}; {}", column + 1, sample.describe());
    let first = sample.first_table_row();
    let header = sample
        .rows
        .get(first)
        .filter(|row| has_header.unwrap_or_else(|| is_header(row, &sample.rows[first + 1..])));
    // Without a header, a short first row is more likely to be data than a title.
    let skipped_rows = header.map_or(0, |_| first + 1);
    Ok(TableLayout { delimiter: sample.delimiter, column, skipped_rows, header: header.cloned() })
}

/// Returns whether a row looks like a header: it has a typical column name, or it has no digits although
/// some column has them in nearly all other rows.
fn is_header(row: &[String], others: &[Vec<String>]) -> bool {
    let has_digit = |cell: &String| cell.contains(|letter: char| letter.is_ascii_digit());
    let is_numeric = |column: usize| {
        let numeric = others.iter().filter(|other| other.get(column).is_some_and(has_digit)).count();
        numeric > 0 && numeric * 4 >= others.len() * 3
    };
    row.iter().any(|cell| is_header_name(cell))
        || !row.iter().any(has_digit) && (0..row.len()).any(is_numeric)
}

impl TableSample {
    fn new(text: &str, delimiter: u8) -> TableSample {
        let records = reader(text, delimiter).into_records().map_while(Result::ok);
        let rows = records.filter(|record| !is_filler(record)).take(SAMPLE_ROWS);
        let rows = rows.map(|record| record.iter().map(|text| cell(text).to_owned()).collect());
        TableSample { delimiter, rows: rows.collect() }
    }

    /// Picks the delimiter that splits the most rows into the same number of columns.
    fn detect(text: &str) -> TableSample {
        let samples = DELIMITERS.into_iter().map(|delimiter| TableSample::new(text, delimiter));
        let best =
            samples.filter(|sample| sample.usual_width().1 > 1).max_by_key(|sample| sample.usual_width().0);
        best.unwrap_or_else(|| TableSample::new(text, NO_DELIMITER))
    }

    /// Returns the number of rows that have the most frequent number of columns, and that number.
    fn usual_width(&self) -> (usize, usize) {
        let mut rows_by_width: BTreeMap<usize, usize> = BTreeMap::new();
        for row in &self.rows {
            *rows_by_width.entry(row.len()).or_default() += 1;
        }
        rows_by_width.into_iter().map(|(width, rows)| (rows, width)).max().unwrap_or((0, 1))
    }

    /// Returns the index of the first row that is not a title.
    fn first_table_row(&self) -> usize {
        let width = self.usual_width().1;
        let filled = |row: &Vec<String>| row.iter().filter(|cell| !cell.is_empty()).count();
        self.rows.iter().position(|row| filled(row) > 1 && filled(row) * 2 > width).unwrap_or(0)
    }

    fn describe(&self) -> String {
        let Some(row) = self.rows.get(self.first_table_row()) else { return "the file is empty".to_owned() };
        let cells: Vec<String> =
            row.iter().zip(1..).map(|(cell, number)| format!("{number} {cell:?}")).collect();
        format!("the columns are {}", cells.join(", "))
    }
}

fn reader(text: &str, delimiter: u8) -> Reader<&[u8]> {
    ReaderBuilder::new().delimiter(delimiter).has_headers(false).flexible(true).from_reader(text.as_bytes())
}

/// Returns whether a row is empty, or is the `sep=;` line that Excel understands.
fn is_filler(record: &StringRecord) -> bool {
    let is_first = record.position().is_some_and(|position| position.record() == 0);
    let content = trim(record.as_slice());
    content.is_empty() || is_first && content.len() <= 5 && content.starts_with("sep=")
}

/// Returns a cell's value. The parser leaves the quotes of a cell that starts with a space.
fn cell(text: &str) -> &str {
    let value = trim(text);
    let unquoted = value.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    unquoted.filter(|_| !text.starts_with('"')).unwrap_or(value)
}

/// Returns the line number of the row that starts at `offset`, or after the blank lines there.
fn line_at(text: &str, offset: usize) -> usize {
    let rest = text.get(offset..).unwrap_or_default().trim_start_matches('\n');
    1 + text[..text.len() - rest.len()].matches('\n').count()
}
