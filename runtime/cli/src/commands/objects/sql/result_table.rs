//! Renders a result set as a table, with one line per row. The values are untrusted.

use shardloom_api::sql::{JsonSqlValue, SqlResult, encode_hex};
use shardloom_api::text::is_layout;
use shardloom_protocol::sql::SqlValue;
use unicode_width::UnicodeWidthStr;

const GAP: &str = "  ";
/// The maximum width to which a column is padded, in terminal cells. A longer value widens only its own row.
const WIDTH_MAX: usize = 80;
/// The width below which no value is truncated, even if the lines then wrap. It fits a date and time.
const WIDTH_MIN: usize = 20;
const ELLIPSIS: &str = "...";

struct Cell {
    text: String,
    /// Numbers are aligned to the right, and never truncated.
    is_number: bool,
}

/// Renders the rows below their column names. If there are several columns, long values are truncated to fit
/// `screen_width`.
pub(super) fn render(result: &SqlResult, screen_width: Option<usize>) -> String {
    // The cells are created twice, because storing them would double the memory.
    let to_cells = |row: &Vec<JsonSqlValue>| Vec::from_iter(row.iter().map(|value| to_cell(&value.0)));
    let header = || result.columns.iter().map(|name| Cell { text: escape(name), is_number: false }).collect();
    let rows = || std::iter::once(header()).chain(result.rows.iter().map(to_cells));
    let mut widths = vec![0; result.columns.len()];
    for row in rows() {
        widths.iter_mut().zip(row).for_each(|(width, cell)| *width = cell.text.width().max(*width));
    }
    let screen_width = screen_width.filter(|_| widths.len() > 1);
    let width_max = screen_width.map_or(WIDTH_MAX, |screen_width| widest_fit(&widths, screen_width));

    let (mut text, mut is_truncated) = (String::new(), false);
    for row in rows() {
        let mut line = String::new();
        for (mut cell, width) in row.into_iter().zip(&widths) {
            if screen_width.is_some() && !cell.is_number && cell.text.width() > width_max {
                cell.text = truncate(&cell.text, width_max);
                is_truncated = true;
            }
            let padding = " ".repeat(width_max.min(*width).saturating_sub(cell.text.width()));
            let parts = if cell.is_number { [&padding, &cell.text] } else { [&cell.text, &padding] };
            line.extend([parts[0].as_str(), parts[1].as_str(), GAP]);
        }
        text.extend([line.trim_end(), "\n"]);
    }
    if is_truncated {
        text.push_str("long values are truncated; to see them, select one column or pass --json\n");
    }
    text
}

/// Returns the largest column width with which a line fits the screen.
fn widest_fit(widths: &[usize], screen_width: usize) -> usize {
    let fits = |width_max: &usize| {
        let line_width: usize = widths.iter().map(|width| width.min(width_max) + GAP.len()).sum();
        line_width <= screen_width + GAP.len()
    };
    (WIDTH_MIN..=screen_width).rev().find(fits).unwrap_or(WIDTH_MIN)
}

fn to_cell(value: &SqlValue) -> Cell {
    let text = match value {
        SqlValue::Null => "NULL".to_owned(),
        SqlValue::Integer(integer) => integer.to_string(),
        SqlValue::Real(real) => format!("{real:?}"),
        SqlValue::Text(text) if needs_quotes(text) => format!("'{}'", escape(text).replace('\'', "''")),
        SqlValue::Text(text) => escape(text),
        SqlValue::Blob(bytes) => format!("x'{}'", encode_hex(bytes)),
    };
    Cell { text, is_number: matches!(value, SqlValue::Integer(_) | SqlValue::Real(_)) }
}

/// Returns whether a text would be partly invisible, or would look like another kind of value.
fn needs_quotes(text: &str) -> bool {
    matches!(text, "" | "NULL") || text.trim() != text || text.starts_with('\'') || text.starts_with("x'")
}

/// Escapes backslashes, and the characters that could control the terminal, break the line or reorder it.
fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if character == '\\' || character.is_control() || is_layout(character) {
            escaped.extend(character.escape_default());
        } else {
            escaped.push(character);
        }
    }
    escaped
}

/// Shortens a text to `width_max` terminal cells, including the ellipsis.
fn truncate(text: &str, width_max: usize) -> String {
    // The bound on characters keeps a long run of zero-width ones from taking quadratic time.
    let prefixes = text.char_indices().take(4 * width_max).map(|(end, _)| &text[..end]);
    let prefix = prefixes.take_while(|prefix| prefix.width() + ELLIPSIS.len() <= width_max).last();
    format!("{}{ELLIPSIS}", prefix.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn render_json(json: &str, screen_width: Option<usize>) -> String {
        render(&serde_json::from_str(json).unwrap(), screen_width)
    }

    #[test]
    fn distinguishes_kinds_of_values() {
        let json = r#"{"columns": ["value"], "rows": [[null], ["NULL"], [""], [" a"], [{"blob": "00ff"}],
            ["x'00ff'"], [7], [2.0], ["it's"]]}"#;
        let expected =
            "value\nNULL\n'NULL'\n''\n' a'\nx'00ff'\n'x''00ff'''\n          7\n        2.0\nit's\n";
        assert_eq!(render_json(json, None), expected);
    }

    #[test]
    fn escapes_controls_in_values_and_names() {
        let json = r#"{"columns": ["a\u001b"], "rows": [["a\nb\t\u001b[2J\u009b\u202e\\n"]]}"#;
        let expected = [r"a\u{1b}", r"a\nb\t\u{1b}[2J\u{9b}\u{202e}\\n"];
        assert_eq!(render_json(json, None).lines().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn aligns_wide_characters() {
        let json = r#"{"columns": ["name", "n"], "rows": [["日本語", 1], ["e\u0301", 22]]}"#;
        assert_eq!(render_json(json, None), "name    n\n日本語   1\ne\u{301}       22\n");
    }

    #[test]
    fn truncates_only_several_columns_on_a_terminal() {
        let long = "語".repeat(500);
        let json = format!(r#"{{"columns": ["a", "b"], "rows": [["{long}", 1], ["short", 2]]}}"#);
        let on_terminal = render_json(&json, Some(80));
        assert!(on_terminal.lines().all(|line| line.width() <= 80), "{on_terminal}");
        assert!(on_terminal.contains("語...  1\n") && on_terminal.ends_with("--json\n"), "{on_terminal}");
        let piped = render_json(&json, None);
        assert!(piped.contains(&long) && piped.lines().last().unwrap().len() == WIDTH_MAX + 3, "{piped}");
        let one_column = format!(r#"{{"columns": ["a"], "rows": [["{long}"]]}}"#);
        assert_eq!(render_json(&one_column, Some(80)), format!("a\n{long}\n"));
    }
}
