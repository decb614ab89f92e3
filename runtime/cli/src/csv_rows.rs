//! Splits CSV text into rows, with the delimiter that it declares or uses.

use anyhow::{Context, bail, ensure};
use csv::{ReaderBuilder, StringRecord};
use csv_core::ReadFieldResult;

pub(crate) const DELIMITERS: [u8; 4] = *b",;\t|";
/// The number of rows from which a file's layout is detected.
pub(crate) const SAMPLE_ROWS: usize = 100;
/// The most cells in a row, which is the width of a spreadsheet. The parser takes 16 bytes for each.
const ROW_CELLS_MAX: usize = 16_384;
/// DOS tools end a file with this character.
const END_OF_FILE: char = '\x1a';

pub(crate) struct CsvRow {
    pub(crate) line: usize,
    pub(crate) cells: StringRecord,
    /// One entry per cell.
    pub(crate) is_quoted: Vec<bool>,
}

impl CsvRow {
    pub(crate) fn is_blank(&self) -> bool {
        self.cells.iter().all(is_blank)
    }

    /// Returns the number of lines that the row spans.
    pub(crate) fn line_count(&self) -> usize {
        1 + self.cells.iter().map(count_line_breaks).sum::<usize>()
    }
}

/// Returns the rows that are not blank. Fails if the delimiter is ambiguous.
pub(crate) fn read(text: &str) -> anyhow::Result<impl Iterator<Item = anyhow::Result<CsvRow>>> {
    Ok(read_with_blanks(text)?.filter(|row| !row.as_ref().is_ok_and(CsvRow::is_blank)))
}

/// Like [`read`], but omits only empty lines.
pub(crate) fn read_with_blanks(text: &str) -> anyhow::Result<impl Iterator<Item = anyhow::Result<CsvRow>>> {
    let text = text.trim_end_matches(END_OF_FILE);
    let (text, delimiter) = match *text.as_bytes() {
        [b's', b'e', b'p', b'=', delimiter, b'\r' | b'\n', ..] => (&text[5..], delimiter),
        _ => (text, detect_delimiter(text)?),
    };
    check_widths(text, delimiter)?;
    Ok(read_rows(text, delimiter))
}

/// Counts the cells of each row without storing them.
fn check_widths(text: &str, delimiter: u8) -> anyhow::Result<()> {
    if text.bytes().filter(|byte| *byte == delimiter).nth(ROW_CELLS_MAX - 1).is_none() {
        return Ok(());
    }
    let mut reader = csv_core::ReaderBuilder::new().delimiter(delimiter).build();
    let mut offset = 0;
    let mut width = 0;
    let mut cell = [0; 1024];
    while offset < text.len() {
        let (result, read_bytes, _) = reader.read_field(&text.as_bytes()[offset..], &mut cell);
        offset += read_bytes;
        if let ReadFieldResult::Field { record_end } = result {
            width = if record_end { 0 } else { width + 1 };
            ensure!(
                width < ROW_CELLS_MAX,
                "line {} has more than {ROW_CELLS_MAX} cells",
                count_line_breaks(&text[..text.floor_char_boundary(offset)]) + 1
            );
        }
    }
    Ok(())
}

/// Picks the delimiter that splits the first row, and gives the most rows the same number of cells.
fn detect_delimiter(text: &str) -> anyhow::Result<u8> {
    let score = |delimiter| {
        check_widths(text, delimiter).ok()?;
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

fn read_rows(text: &str, delimiter: u8) -> impl Iterator<Item = anyhow::Result<CsvRow>> {
    let mut line = 1;
    let mut counted = 0;
    builder(delimiter).from_reader(text.as_bytes()).into_records().map(move |cells| {
        let cells = cells?;
        let offset = cells.position().map_or(0, |position| position.byte() as usize);
        let source = text[offset..].trim_start_matches(['\r', '\n', '\u{feff}']);
        let previous = &text[counted..text.len() - source.len()];
        line += count_line_breaks(previous);
        counted += previous.len();
        let is_quoted = find_quoted(source, &cells)
            .with_context(|| format!("line {line}: a quote is not closed, or text follows it"))?;
        Ok(CsvRow { line, cells, is_quoted })
    })
}

pub(crate) fn count_lines(text: &str) -> usize {
    let text = text.trim_end_matches(END_OF_FILE);
    count_line_breaks(text) + usize::from(!text.ends_with(['\r', '\n']))
}

fn count_line_breaks(text: &str) -> usize {
    let count = |wanted: u8| text.bytes().filter(|byte| *byte == wanted).count();
    match count(b'\r') {
        0 => count(b'\n'),
        returns => returns + count(b'\n') - text.matches("\r\n").count(),
    }
}

/// Returns which cells are quoted, or `None` for a stray quote, with which the parser would merge rows
/// silently.
fn find_quoted<'a>(mut source: &'a str, cells: &StringRecord) -> Option<Vec<bool>> {
    let check = |cell: &str| {
        let is_quoted = source.starts_with('"');
        let rest = if is_quoted {
            // Each quote of the cell is doubled, so every part between two of them has its own pair.
            let strip = |rest: &'a str, part| rest.strip_prefix('"')?.strip_prefix(part)?.strip_prefix('"');
            cell.split('"').try_fold(source, strip)?
        } else {
            source.get(cell.len()..).unwrap_or_default()
        };
        source = rest.get(1..).unwrap_or_default();
        Some(is_quoted)
    };
    cells.iter().map(check).collect()
}

pub(crate) fn is_blank(cell: &str) -> bool {
    cell.trim().is_empty()
}
