//! Parses a CSV file with a header row, as spreadsheets save it. It removes only the escapes of `--csv`.

use std::collections::HashSet;

use anyhow::{Context, ensure};

use super::formula_escape::unescape;
use crate::csv_rows::{self, CsvRow, is_blank};

pub(super) struct CsvFile {
    pub(super) columns: Vec<String>,
    pub(super) rows: Vec<CsvRow>,
    /// The number of blank rows below the header that have no quoted cell. A spreadsheet's padding looks the
    /// same as a row of nulls.
    pub(super) skipped_rows: usize,
}

impl CsvFile {
    pub(super) fn parse(text: &str) -> anyhow::Result<CsvFile> {
        let mut rows = csv_rows::read_with_blanks(text)?.map(|row| row.map(without_escapes));
        let header = rows.find(|row| !row.as_ref().is_ok_and(CsvRow::is_blank));
        let header = header.context("it has no header row")??;
        let columns = column_names(&header)?;
        let check = |row: anyhow::Result<CsvRow>| {
            let CsvRow { line, mut cells, is_quoted } = row?;
            ensure!(
                cells.len() >= columns.len() && cells.iter().skip(columns.len()).all(is_blank),
                "line {line} has {} cell(s), but the header in line {} names {} column(s)",
                cells.len(),
                header.line,
                columns.len()
            );
            cells.truncate(columns.len());
            let names = cells.iter().map(|cell| cell.trim_start_matches('\u{feff}').trim());
            ensure!(columns.len() == 1 || !names.eq(&columns), "line {line} repeats the header: remove it");
            Ok(CsvRow { line, cells, is_quoted })
        };
        let is_padding = |row: &CsvRow| row.is_blank() && !row.is_quoted.contains(&true);
        let rows = rows.filter(|row| !row.as_ref().is_ok_and(is_padding));
        let rows: Vec<CsvRow> = rows.map(check).collect::<anyhow::Result<_>>()?;
        // The parser omits empty lines, which are the nulls of a single column.
        let used_lines =
            header.line - 1 + rows.iter().chain([&header]).map(CsvRow::line_count).sum::<usize>();
        let skipped_rows = csv_rows::count_lines(text).saturating_sub(used_lines);
        Ok(CsvFile { columns, rows, skipped_rows })
    }
}

fn without_escapes(row: CsvRow) -> CsvRow {
    let cells = row.cells.iter().zip(&row.is_quoted);
    if !cells.clone().any(|(cell, is_quoted)| *is_quoted && unescape(cell) != cell) {
        return row;
    }
    CsvRow {
        cells: cells.map(|(cell, is_quoted)| if *is_quoted { unescape(cell) } else { cell }).collect(),
        ..row
    }
}

fn column_names(CsvRow { line, cells, .. }: &CsvRow) -> anyhow::Result<Vec<String>> {
    ensure!(
        cells.len() < 2
            || cells[0].starts_with(' ')
            || !cells.iter().skip(1).all(|name| name.starts_with(' ') && !name.ends_with(' ')),
        "line {line} has a space after each delimiter, which would become part of the values: remove these spaces"
    );
    let mut names = Vec::from_iter(cells.iter().map(|name| name.trim().to_owned()));
    while names.pop_if(|name| name.is_empty()).is_some() {}
    ensure!(
        !names.first().is_some_and(
            |name| name.starts_with(|first: char| first.is_ascii_digit()) && name.parse::<f64>().is_ok()
        ),
        "line {line} starts with a number, but must be a header that names the columns"
    );
    let mut seen = HashSet::new();
    for (index, name) in names.iter().enumerate() {
        ensure!(!name.is_empty(), "line {line}: column {} has no name", index + 1);
        ensure!(seen.insert(name.to_ascii_lowercase()), "line {line}: two columns are named {name:?}");
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use csv::{QuoteStyle, Terminator, WriterBuilder};

    use super::*;
    use crate::csv_rows::DELIMITERS;

    #[test]
    fn rows_wider_than_a_spreadsheet_are_refused() {
        for delimiter in DELIMITERS.map(|delimiter| char::from(delimiter).to_string()) {
            let padded =
                |cells: usize| format!("a{delimiter}b\n1{delimiter}2{}\n", delimiter.repeat(cells - 2));
            assert_eq!(CsvFile::parse(&padded(16_384)).unwrap().rows.len(), 1);
            let error = CsvFile::parse(&padded(16_385)).err().unwrap();
            assert_eq!(error.to_string(), "line 2 has more than 16384 cells");
            let quoted = format!("a{delimiter}b\n1{delimiter}\"{}\"\n", delimiter.repeat(20_000));
            assert_eq!(CsvFile::parse(&quoted).unwrap().rows[0].cells[1].len(), 20_000);
        }
    }

    #[test]
    fn every_dialect_gives_the_same_cells() {
        let table = [
            ["zip", "note; more", "id"],
            ["007", "a,\"b\"\nc", ""],
            [" é ", "=1|2\t", "12345678901234567890123"],
        ];
        for delimiter in DELIMITERS {
            for terminator in [Terminator::CRLF, Terminator::Any(b'\n'), Terminator::Any(b'\r')] {
                for style in [QuoteStyle::Always, QuoteStyle::Necessary] {
                    let mut writer = WriterBuilder::new()
                        .delimiter(delimiter)
                        .terminator(terminator)
                        .quote_style(style)
                        .from_writer(Vec::new());
                    table.iter().try_for_each(|row| writer.write_record(row)).unwrap();
                    let text = String::from_utf8(writer.into_inner().unwrap()).unwrap();
                    let separator = char::from(delimiter);
                    for text in [
                        format!("sep={separator}\r\n{text}"),
                        format!("\n{text}{separator}{separator}\n\x1a"),
                    ] {
                        let file = CsvFile::parse(&text).unwrap();
                        assert_eq!(file.columns, table[0]);
                        assert_eq!(
                            Vec::from_iter(file.rows.iter().map(|row| Vec::from_iter(&row.cells))),
                            table[1..]
                        );
                        assert_eq!(Vec::from_iter(file.rows.iter().map(|row| row.line)), [3, 5]);
                    }
                }
            }
        }
    }

    #[test]
    fn every_row_is_read_or_counted() {
        for (text, rows, skipped_rows) in [
            ("\"s\"\n\"a\"\n\"\"\n\n\" \"\n\n", 3, 2),
            ("a,b\n\"\",\n,\n\"\",\"\"\n,\"\"", 3, 1),
            ("\"\",\"\"\n\n\"a\nb\",c\n1,\"x\n\ny\"\n", 1, 0),
            ("sep=;\na;b\n1;2\n;\n ; \n\x1a", 1, 2),
        ] {
            for ending in ["\n", "\r\n", "\r"] {
                let file = CsvFile::parse(&text.replace('\n', ending)).unwrap();
                assert_eq!((file.rows.len(), file.skipped_rows), (rows, skipped_rows), "{text:?} {ending:?}");
            }
        }
    }

    #[test]
    fn bad_files_name_their_line() {
        for (text, expected) in [
            ("a,b\n1,2\n3\n", "line 3 has 1 cell"),
            ("Report\na;b\n1;2\n", "line 2 has 2 cell"),
            ("a,b\n1,\"x\n2,y\n", "line 2: a quote"),
            ("a,b\n1,\"x\n2,\"y\"\n", "line 2: a quote"),
            ("a,A\n", "line 1: two columns"),
            ("a,b\n1,2\na,b\n", "line 3 repeats"),
            ("1,ada\n", "line 1 starts with a number"),
        ] {
            let error = CsvFile::parse(text).err().unwrap().to_string();
            assert!(error.starts_with(expected), "{text:?}: {error}");
        }
    }
}
