//! Decides whether a column of a CSV file has numbers. It does only if that loses nothing, and is not
//! ambiguous.

use std::collections::HashMap;

use anyhow::bail;

use super::csv_file::CsvFile;
use crate::hints;

/// The significant digits that a real number is sure to retain.
pub(super) const REAL_DIGITS_MAX: usize = 15;

/// Returns a column's cells that are not blank, with their lines.
fn cells(file: &CsvFile, column: usize) -> impl Iterator<Item = (usize, &str)> {
    file.rows.iter().map(move |row| (row.line, row.cells[column].trim())).filter(|(_, cell)| !cell.is_empty())
}

/// Returns the type for a new column. Fails if most cells resemble numbers, but not all are plain ones.
pub(super) fn infer_type(file: &CsvFile, column: usize) -> anyhow::Result<&'static str> {
    let cells = || cells(file, column).map(|(_, cell)| cell);
    // Handlers in JavaScript could not read a longer number exactly.
    let is_identifier = |cell: &str| {
        let is_too_long = significant_digits(cell) > REAL_DIGITS_MAX && !is_shortest_real(cell);
        is_plain_number(cell) && (has_leading_zero(cell) || is_too_long)
    };
    let is_text = file.rows.iter().all(|row| row.is_quoted[column] || row.cells[column].is_empty())
        || 2 * cells().filter(|cell| resembles_number(cell)).count() <= cells().count()
        || cells().any(is_identifier);
    if is_text { Ok("TEXT") } else { numeric_type(file, column) }
}

/// Fails unless all cells are plain numbers.
pub(super) fn numeric_type(file: &CsvFile, column: usize) -> anyhow::Result<&'static str> {
    if let Some((line, cell)) = cells(file, column).find(|(_, cell)| !is_plain_number(cell)) {
        let name = &file.columns[column];
        bail!(
            "line {line}: the column {name:?} has numbers, but {cell:?} is not a plain one such as -1234.5. Correct \
             it, or pass {}",
            hints::option("--text-column", name)
        );
    }
    let integers = || cells(file, column).map(|(_, cell)| cell.parse::<i64>().is_ok());
    if integers().all(|is_integer| is_integer) {
        return Ok("INTEGER");
    }
    // A NUMERIC column stores 7.0 as the integer 7.
    Ok(if integers().any(|is_integer| is_integer) { "NUMERIC" } else { "REAL" })
}

/// Fails if the column's points may separate thousands, or the parts of version numbers.
pub(super) fn check_unambiguous(file: &CsvFile, column: usize) -> anyhow::Result<()> {
    let with_point = || cells(file, column).filter(|(_, cell)| cell.contains('.') && is_plain_number(cell));
    let reject = |line: usize, reason: String| {
        let name = &file.columns[column];
        bail!(
            "line {line}: in the column {name:?}, {reason}. If these are numbers with a decimal point, pass \
             {}. Otherwise correct them, or pass {} for a new table",
            hints::option("--number-column", name),
            hints::option("--text-column", name)
        )
    };
    if let Some((line, cell)) = with_point().next()
        && with_point().all(|(_, cell)| may_group_thousands(cell))
    {
        return reject(line, format!("{cell:?} may mean {}", cell.replace('.', "")));
    }
    let mut by_value = HashMap::new();
    for (line, cell) in with_point() {
        if let Some(other) = by_value.insert(cell.trim_end_matches('0'), cell).filter(|other| *other != cell)
        {
            return reject(line, format!("{other:?} and {cell:?} would become equal"));
        }
    }
    Ok(())
}

fn may_group_thousands(number: &str) -> bool {
    number.trim_start_matches('-').split_once('.').is_some_and(|(first, second)| {
        (1..=3).contains(&first.len()) && !first.starts_with('0') && second.len() == 3
    })
}

/// Excludes phone numbers such as `+4930`, and codes such as `12E3`.
pub(super) fn is_plain_number(cell: &str) -> bool {
    cell.parse::<f64>().is_ok_and(f64::is_finite)
        && !cell.starts_with('+')
        && cell.split_once(['e', 'E']).is_none_or(|(_, exponent)| exponent.starts_with(['+', '-']))
}

/// Whether a cell has a fraction or an exponent, and is the shortest text for its `f64`. Storing it as a real
/// number then loses nothing.
pub(super) fn is_shortest_real(cell: &str) -> bool {
    let is_shortest = |real: f64| real.to_string() == cell || format!("{real:?}") == cell.replace("e+", "e");
    cell.contains(['.', 'e']) && cell.parse().is_ok_and(is_shortest)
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

pub(super) fn has_leading_zero(number: &str) -> bool {
    matches!(number.trim_start_matches(['-', '+']).as_bytes(), [b'0', b'0'..=b'9', ..])
}

pub(super) fn significant_digits(number: &str) -> usize {
    number
        .chars()
        .take_while(|character| !character.is_alphabetic())
        .filter(char::is_ascii_digit)
        .skip_while(|digit| *digit == '0')
        .count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ambiguous_numbers_are_rejected_with_every_delimiter() {
        for (column, expected) in [
            ("1.250 980 12.000", "may mean 1250"),
            ("-1.250", "may mean -1250"),
            ("1.1 1.2 1.10", "would become equal"),
            ("1.250 0.5 7.0", "REAL"),
            ("0.250 1250.125 1 1.0", "NUMERIC"),
            ("1 -2", "INTEGER"),
            ("9.5 10.333333333333334 1.2345678901234568e-7 1.2345678901234567e+19", "REAL"),
            ("9.5 10.333333333333333", "TEXT"),
            ("1 1234567890123456", "TEXT"),
            ("\"1\" \"2\"", "TEXT"),
            ("+4930 +4931", "TEXT"),
        ] {
            for delimiter in [',', ';', '\t', '|'] {
                let rows = String::from_iter(column.split(' ').map(|cell| format!("x{delimiter}{cell}\n")));
                let file = CsvFile::parse(&format!("a{delimiter}b\n{rows}")).unwrap();
                let outcome = check_unambiguous(&file, 1).and_then(|()| infer_type(&file, 1));
                let outcome = outcome.map_or_else(|error| error.to_string(), str::to_owned);
                assert!(outcome.contains(expected), "{column}: {outcome}");
            }
        }
    }
}
