//! Text tables with aligned columns and no borders, so that `grep` and `awk` work on them. On a terminal,
//! rows that are too wide wrap onto a continuation line. A table library would wrap within cells instead,
//! which splits IDs and keys that users copy.

use std::borrow::Cow;

use shardloom_api::text::escape_line;

use crate::terminal;

/// Separates columns, and indents continuation lines.
const GAP: &str = "  ";

/// Maximum width to which a column is padded. A longer cell is printed whole, but does not widen the other
/// rows.
const COLUMN_WIDTH_MAX: usize = 256;

/// Column alignment.
#[derive(Clone, Copy)]
pub enum Align {
    /// For text.
    Left,
    /// For numbers.
    Right,
}

/// A table under construction.
pub struct Table {
    columns: Vec<(&'static str, Align)>,
    rows: Vec<Vec<String>>,
}

impl Table {
    /// Creates an empty table with these columns.
    pub fn new(columns: &[(&'static str, Align)]) -> Self {
        Self { columns: columns.to_vec(), rows: Vec::new() }
    }

    /// Adds a row. Empty cells are shown as a dash.
    pub fn row<const N: usize>(&mut self, cells: [String; N]) {
        debug_assert_eq!(N, self.columns.len());
        let format_cell = |cell: String| match escape_line(&cell) {
            Cow::Borrowed("") => "-".to_owned(),
            Cow::Borrowed(_) => cell,
            Cow::Owned(escaped) => escaped,
        };
        self.rows.push(cells.into_iter().map(format_cell).collect());
    }
}

impl std::fmt::Display for Table {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.render(terminal::size().map_or(usize::MAX, |screen| screen.columns)))
    }
}

impl Table {
    /// Renders the table, wrapping lines at `columns` where the cells allow it.
    fn render(&self, columns: usize) -> String {
        let width = |(index, (name, _)): (usize, &(&str, Align))| {
            let longest = self.rows.iter().map(|row| row[index].chars().count()).max();
            longest.unwrap_or(0).max(name.len()).min(COLUMN_WIDTH_MAX)
        };
        let widths: Vec<usize> = self.columns.iter().enumerate().map(width).collect();
        let head = self.columns.iter().map(|(name, _)| (*name).to_owned()).collect();
        let mut text = String::new();
        for row in std::iter::once(&head).chain(&self.rows) {
            let (mut line, mut end) = (String::new(), 0);
            for ((cell, (_, align)), width) in row.iter().zip(&self.columns).zip(&widths) {
                if end > 0 && end + width > columns {
                    text.push_str(line.trim_end());
                    text.push('\n');
                    line = GAP.to_owned();
                    end = GAP.len();
                }
                match align {
                    Align::Left => line.push_str(&format!("{cell:<width$}{GAP}")),
                    Align::Right => line.push_str(&format!("{cell:>width$}{GAP}")),
                }
                end += width + GAP.len();
            }
            text.push_str(line.trim_end());
            text.push('\n');
        }
        text
    }
}

/// Shortens a text to `chars_max` characters and an ellipsis, if it is longer.
pub(crate) fn truncate(text: &str, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        Some((offset, _)) => format!("{}...", &text[..offset]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aligns_text_left_numbers_right() {
        let mut table = Table::new(&[("NODE", Align::Left), ("SHARDS", Align::Right)]);
        table.row(["a".into(), "1024".into()]);
        table.row(["long".into(), String::new()]);
        assert_eq!(table.to_string(), "NODE  SHARDS\na       1024\nlong       -\n");
    }

    #[test]
    fn huge_cell_spares_other_rows() {
        let mut table = Table::new(&[("CONFIG", Align::Left), ("VERSION", Align::Right)]);
        let huge = "x".repeat(70_000);
        table.row([huge.clone(), "1".into()]);
        table.row(["small".into(), "2".into()]);
        let text = table.render(usize::MAX);
        assert!(text.contains(&huge) && text.len() < huge.len() + 3 * COLUMN_WIDTH_MAX);
    }

    #[test]
    fn wide_rows_wrap() {
        let mut table = Table::new(&[("NODE", Align::Left), ("SHARDS", Align::Right), ("ZONE", Align::Left)]);
        table.row(["a".into(), "1024".into(), "north".into()]);
        assert_eq!(table.render(19), "NODE  SHARDS  ZONE\na       1024  north\n");
        assert_eq!(table.render(18), "NODE  SHARDS\n  ZONE\na       1024\n  north\n");
        assert_eq!(table.render(1), "NODE\n  SHARDS\n  ZONE\na\n    1024\n  north\n");
    }
}
