//! Parses a CSV file with a header row, as spreadsheets save it. It removes only the escapes of `--csv`.

use anyhow::{Context, ensure};

use super::formula_escape::unescape;
use crate::csv_rows::{self, CsvRow, is_blank};

pub(super) struct CsvFile {
    pub(super) columns: Vec<String>,
    pub(super) rows: Vec<CsvRow>,
}

impl CsvFile {
    pub(super) fn parse(text: &str) -> anyhow::Result<CsvFile> {
        let mut rows = csv_rows::read(text)?.map(|row| row.map(without_escapes));
        let header = rows.next().context("it has no header row")??;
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
        let rows = rows.map(check).collect::<anyhow::Result<_>>()?;
        Ok(CsvFile { columns, rows })
    }
}

fn without_escapes(row: CsvRow) -> CsvRow {
    let cells = row.cells.iter().zip(&row.is_quoted);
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
    for (index, name) in names.iter().enumerate() {
        ensure!(!name.is_empty(), "line {line}: column {} has no name", index + 1);
        ensure!(
            !names[..index].iter().any(|other| other.eq_ignore_ascii_case(name)),
            "line {line}: two columns are named {name:?}"
        );
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use csv::{QuoteStyle, Terminator, WriterBuilder};

    use super::*;
    use crate::csv_rows::DELIMITERS;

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
