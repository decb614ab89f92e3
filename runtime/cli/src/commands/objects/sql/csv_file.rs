//! Parses a CSV file with a header row, as spreadsheets save it. Cells are never changed.

use anyhow::{Context, bail, ensure};
use csv::{ReaderBuilder, StringRecord};

const DELIMITERS: [u8; 4] = *b",;\t|";
/// The number of rows from which the delimiter is detected.
const SAMPLE_ROWS: usize = 100;

pub(super) struct CsvFile {
    pub(super) columns: Vec<String>,
    pub(super) rows: Vec<CsvRow>,
}

pub(super) struct CsvRow {
    pub(super) line: usize,
    pub(super) cells: StringRecord,
}

impl CsvFile {
    pub(super) fn parse(text: &str) -> anyhow::Result<CsvFile> {
        // DOS tools end a file with this character.
        let text = text.trim_end_matches('\x1a');
        let (text, delimiter) = match *text.as_bytes() {
            [b's', b'e', b'p', b'=', delimiter, b'\r' | b'\n', ..] => (&text[5..], delimiter),
            _ => (text, detect_delimiter(text)?),
        };
        let mut rows = read_rows(text, delimiter);
        let header = rows.next().context("it has no header row")??;
        let columns = column_names(&header)?;
        let check = |row: anyhow::Result<CsvRow>| {
            let CsvRow { line, mut cells } = row?;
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
            Ok(CsvRow { line, cells })
        };
        let rows = rows.map(check).collect::<anyhow::Result<_>>()?;
        Ok(CsvFile { columns, rows })
    }
}

/// Picks the delimiter that splits the header, and gives the most rows the same number of cells.
fn detect_delimiter(text: &str) -> anyhow::Result<u8> {
    let score = |delimiter| {
        let mut reader = builder(delimiter).from_reader(text.as_bytes());
        let rows = reader.records().map_while(Result::ok).filter(|cells| !cells.iter().all(is_blank));
        let widths = Vec::from_iter(rows.take(SAMPLE_ROWS).map(|cells| cells.len()));
        let width = *widths.first().filter(|width| **width > 1)?;
        Some(((widths.iter().filter(|other| **other == width).count(), width), delimiter))
    };
    let mut scores = Vec::from_iter(DELIMITERS.into_iter().filter_map(score));
    scores.sort_unstable();
    match scores[..] {
        [.., (second, one), (best, other)] if second == best => bail!(
            "line 1: the delimiter may be {:?} or {:?}; add a first line such as `sep=;`",
            char::from(one),
            char::from(other)
        ),
        [.., (_, delimiter)] => Ok(delimiter),
        // The rows below a title then fail, because they have more cells.
        [] => {
            let rows = || text.split(['\r', '\n']).filter(|line| !is_blank(line)).skip(1).take(SAMPLE_ROWS);
            Ok(DELIMITERS
                .into_iter()
                .find(|delimiter| rows().all(|row| row.contains(char::from(*delimiter))))
                .unwrap_or(b','))
        }
    }
}

fn builder(delimiter: u8) -> ReaderBuilder {
    let mut builder = ReaderBuilder::new();
    builder.delimiter(delimiter).has_headers(false).flexible(true);
    builder
}

/// Returns the rows that are not blank.
fn read_rows(text: &str, delimiter: u8) -> impl Iterator<Item = anyhow::Result<CsvRow>> {
    let mut line = 1;
    let mut counted = 0;
    let rows = builder(delimiter).from_reader(text.as_bytes()).into_records().map(move |cells| {
        let cells = cells?;
        let offset = cells.position().map_or(0, |position| position.byte() as usize);
        let source = text[offset..].trim_start_matches(['\r', '\n', '\u{feff}']);
        let previous = &text[counted..text.len() - source.len()];
        line += previous.matches(['\r', '\n']).count() - previous.matches("\r\n").count();
        counted += previous.len();
        ensure!(has_closed_quotes(source, &cells), "line {line}: a quote is not closed, or text follows it");
        Ok(CsvRow { line, cells })
    });
    rows.filter(|row| !row.as_ref().is_ok_and(|row| row.cells.iter().all(is_blank)))
}

/// The parser accepts any quoting, so a stray quote would merge rows silently.
fn has_closed_quotes(mut source: &str, cells: &StringRecord) -> bool {
    for cell in cells {
        let mut length = cell.len();
        if source.starts_with('"') {
            let quoted = format!("\"{}\"", cell.replace('"', "\"\""));
            if !source.starts_with(&quoted) {
                return false;
            }
            length = quoted.len();
        }
        source = source.get(length + 1..).unwrap_or_default();
    }
    true
}

fn column_names(CsvRow { line, cells }: &CsvRow) -> anyhow::Result<Vec<String>> {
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

fn is_blank(cell: &str) -> bool {
    cell.trim().is_empty()
}

#[cfg(test)]
mod tests {
    use csv::{QuoteStyle, Terminator, WriterBuilder};

    use super::*;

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
