//! Terminal size and colour support of stdout.

use std::io::stdout;
use std::sync::atomic::{AtomicBool, Ordering};

use anstream::{AutoStream, ColorChoice};
use rustix::termios::{isatty, tcgetwinsize};

/// Minimum width that tables are designed for. Also used if the terminal does not report its size.
const COLUMNS_MIN: usize = 80;

/// Whether stdout is a terminal.
static IS_TERMINAL: AtomicBool = AtomicBool::new(false);

/// The terminal's size, which may change at any time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TerminalSize {
    pub(crate) columns: usize,
    /// `None` if the terminal does not report it.
    pub(crate) rows: Option<usize>,
}

/// The style of a line, by importance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LineStyle {
    Plain,
    /// Needs attention.
    Warning,
    /// Something is broken.
    Failure,
    /// A heading.
    Heading,
}

/// Detects whether stdout is a terminal. Without this call, output is formatted for files, with no width
/// limit or colour.
pub fn detect() {
    IS_TERMINAL.store(isatty(stdout()), Ordering::Relaxed);
}

/// Returns the terminal's size, if stdout is a terminal.
pub(crate) fn size() -> Option<TerminalSize> {
    IS_TERMINAL.load(Ordering::Relaxed).then(|| {
        let (columns, rows) = tcgetwinsize(stdout()).map_or((0, 0), |size| (size.ws_col, size.ws_row));
        let rows = Some(usize::from(rows)).filter(|rows| *rows > 0);
        TerminalSize { columns: usize::from(columns).max(COLUMNS_MIN), rows }
    })
}

/// Returns whether to use colour. That is the case on a colour terminal unless `NO_COLOR` is set, and always
/// with `CLICOLOR_FORCE`.
fn has_colours() -> bool {
    AutoStream::choice(&stdout()) != ColorChoice::Never
}

/// Colours each line by its style, if colour is enabled.
pub(crate) fn colorize(text: &str, style: impl Fn(&str) -> LineStyle) -> String {
    if has_colours() { apply_styles(text, style) } else { text.to_owned() }
}

fn apply_styles(text: &str, style: impl Fn(&str) -> LineStyle) -> String {
    let mut styled_text = String::with_capacity(text.len());
    for line in text.split_inclusive('\n') {
        let (content, end) = line.strip_suffix('\n').map_or((line, ""), |content| (content, "\n"));
        match style(content) {
            LineStyle::Plain => styled_text.push_str(content),
            style => styled_text.push_str(&format!("{}{content}\x1b[0m", style.code())),
        }
        styled_text.push_str(end);
    }
    styled_text
}

impl LineStyle {
    /// Returns the ANSI code. It uses the terminal's own palette, which is readable on light and dark
    /// backgrounds.
    fn code(self) -> &'static str {
        match self {
            LineStyle::Plain => "",
            LineStyle::Warning => "\x1b[33m",
            LineStyle::Failure => "\x1b[1;31m",
            LineStyle::Heading => "\x1b[1m",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colours_each_line() {
        let style = |line: &str| if line.starts_with("DOWN") { LineStyle::Failure } else { LineStyle::Plain };
        assert_eq!(apply_styles("DOWN all\n\nleader a", style), "\x1b[1;31mDOWN all\x1b[0m\n\nleader a");
    }
}
