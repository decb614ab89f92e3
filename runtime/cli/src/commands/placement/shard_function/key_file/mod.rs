//! Reads keys from a file as editors, shells and spreadsheets save it: one key per line, or a column of a
//! [`table`]. A detected header is reported in a note.

mod table;

use std::io::{self, Read};
use std::path::Path;
use std::str::FromStr;

use anyhow::{Context, ensure};
use serde::de::IgnoredAny;
use shardloom_api::text::decode;
use shardloom_objects::object::KEY_BYTES_MAX;

/// The largest key file, which holds tens of millions of keys. The file and its keys must fit in memory.
const FILE_BYTES_MAX: u64 = 2 << 30;
/// Header names that identify a first row as a header, in lower case.
const HEADER_NAMES: [&str; 4] = ["key", "keys", "id", "name"];

/// A column of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Column {
    Name(String),
    /// Starts at 0.
    Index(usize),
}

impl FromStr for Column {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Column, &'static str> {
        match text.trim().parse::<usize>() {
            Ok(0) => Err("column numbers start at 1"),
            Ok(number) => Ok(Column::Index(number - 1)),
            Err(_) if text.trim().is_empty() => Err("expected a column's name or number"),
            Err(_) => Ok(Column::Name(text.to_owned())),
        }
    }
}

/// The user's description of a key file.
#[derive(Debug, Default)]
pub(crate) struct KeyFormat {
    pub(crate) column: Option<Column>,
    pub(crate) has_header: Option<bool>,
}

/// The contents of a key file.
#[derive(Debug, Default)]
pub(crate) struct KeyList {
    /// Sorted and distinct, once the whole file is read.
    pub(crate) keys: Vec<String>,
    pub(crate) notes: Vec<String>,
}

/// Reads a file, or standard input for `-`. Fails if it contains no key.
pub(crate) fn read(path: &Path, format: &KeyFormat) -> anyhow::Result<KeyList> {
    let is_stdin = path.as_os_str() == "-";
    let read_keys = || {
        let input: Box<dyn Read> =
            if is_stdin { Box::new(io::stdin()) } else { Box::new(std::fs::File::open(path)?) };
        let mut bytes = Vec::new();
        input.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
        ensure!(
            bytes.len() as u64 <= FILE_BYTES_MAX,
            "the input exceeds {FILE_BYTES_MAX} bytes: use a sample of it"
        );
        let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
        parse(&bytes, extension == "csv" || extension == "tsv", format)
    };
    read_keys()
        .with_context(|| if is_stdin { "standard input".to_owned() } else { path.display().to_string() })
}

fn parse(bytes: &[u8], is_table: bool, format: &KeyFormat) -> anyhow::Result<KeyList> {
    ensure!(
        !matches!(bytes, [b'P', b'K', 3, 4, ..] | [0xd0, 0xcf, 0x11, 0xe0, ..]),
        "this is a spreadsheet or an archive: export the keys as CSV"
    );
    let text = decode(bytes)?;
    ensure!(
        !is_json_array(&text),
        "this is a JSON array: convert it to one key per line, for example with `jq -r '.[]'`"
    );
    let is_quoted = |line: &str| line.len() >= 2 && line.starts_with('"') && line.ends_with('"');
    let mut list = if is_table || format.column.is_some() || lines(&text).all(is_quoted) {
        table::read_column(&text, format)?
    } else {
        read_lines(&text, format.has_header)
    };
    ensure!(!list.keys.is_empty(), "found no keys");
    let listed = list.keys.len();
    list.keys.sort_unstable();
    list.keys.dedup();
    if listed > list.keys.len() {
        list.notes.push(format!("ignored {} duplicate key(s)", listed - list.keys.len()));
    }
    let long_count = list.keys.iter().filter(|key| key.len() > KEY_BYTES_MAX).count();
    if long_count > 0 {
        list.notes
            .push(format!("{long_count} key(s) exceed the {KEY_BYTES_MAX} bytes that object scope allows"));
    }
    Ok(list)
}

fn is_json_array(text: &str) -> bool {
    let items = serde_json::from_str::<Vec<IgnoredAny>>(text.trim());
    items.is_ok_and(|items| !items.is_empty())
}

fn read_lines(text: &str, has_header: Option<bool>) -> KeyList {
    let (mut list, mut keys) = (KeyList::default(), lines(text).peekable());
    // A line such as `customer_id` may also be a key, unless only numbers follow.
    let is_number = |line: &str| line.bytes().all(|byte| byte.is_ascii_digit());
    let is_header = |first: &str| {
        let mut others = lines(text).skip(1).peekable();
        is_header_name(first) || !is_number(first) && others.peek().is_some() && others.all(is_number)
    };
    if let Some(header) = keys.next_if(|first| has_header.unwrap_or_else(|| is_header(first))) {
        list.notes.push(header_note(header));
    }
    list.keys = keys.map(str::to_owned).collect();
    if table::has_columns(text) {
        list.notes.push("each whole line was read as a key. If the file has columns, pass --column".into());
    }
    list
}

/// Returns the lines that are not blank, trimmed.
fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.split(['\r', '\n']).map(trim).filter(|line| !line.is_empty())
}

/// Removes spaces and invisible characters, such as the byte order marks of concatenated files, and the
/// character with which DOS programs end a file.
fn trim(text: &str) -> &str {
    text.trim_matches(|letter: char| {
        letter.is_whitespace() || matches!(letter, '\u{feff}' | '\u{200b}' | '\u{1a}')
    })
}

fn is_header_name(cell: &str) -> bool {
    HEADER_NAMES.iter().any(|name| cell.eq_ignore_ascii_case(name))
}

fn header_note(header: &str) -> String {
    format!("skipped the header {header:?}. If it is a key, pass --header false")
}

#[cfg(test)]
mod tests;
