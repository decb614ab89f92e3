//! Keeps a spreadsheet from running exported text as a formula. The escape is an apostrophe, and is
//! reversible.

use std::borrow::Cow;

pub(super) fn escape(text: &str) -> Cow<'_, str> {
    if needs_escape(text) { format!("'{text}").into() } else { text.into() }
}

pub(super) fn unescape(cell: &str) -> &str {
    cell.strip_prefix('\'').filter(|text| needs_escape(text)).unwrap_or(cell)
}

/// Text that already looks escaped needs another apostrophe.
fn needs_escape(text: &str) -> bool {
    let text = text.trim_start_matches('\'');
    text.trim_start().starts_with(['=', '+', '-', '@']) || text.starts_with(['\t', '\r'])
}
