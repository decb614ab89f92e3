//! The supported locales, with their date and number patterns. `cldr/generate.mjs` extracts them from CLDR.

use std::collections::BTreeMap;
use std::sync::{LazyLock, OnceLock};

use crate::Error;

/// A line of the table. It is parsed on first use, so a node's memory holds only the locales that it uses.
struct Row {
    base: &'static str,
    changes: &'static str,
    patterns: OnceLock<Patterns>,
}

static ROWS: LazyLock<BTreeMap<&str, Row>> = LazyLock::new(|| {
    let parse = |line: &'static str| {
        let (tag, rest) = line.split_once(' ')?;
        let (base, changes) = rest.split_once(' ')?;
        Some((tag, Row { base, changes, patterns: OnceLock::new() }))
    };
    include_str!("../cldr/patterns.txt").lines().skip(1).filter_map(parse).collect()
});

/// The entries of one locale, by keys such as `gregory/date/short` and `latn/currencyPattern`.
pub(crate) struct Patterns {
    pub(crate) tag: &'static str,
    entries: BTreeMap<String, String>,
}

impl Patterns {
    pub(crate) fn of(tag: &str) -> Option<&'static Patterns> {
        let (tag, row) = ROWS.get_key_value(tag)?;
        Some(row.patterns.get_or_init(|| {
            let mut entries = Patterns::of(row.base).map(|base| base.entries.clone()).unwrap_or_default();
            let changes: BTreeMap<String, Option<String>> =
                serde_json::from_str(row.changes).expect("the table holds JSON objects");
            for (key, value) in changes {
                match value {
                    Some(value) => entries.insert(key, value),
                    None => entries.remove(&key),
                };
            }
            Patterns { tag, entries }
        }))
    }

    pub(crate) fn find(&self, key: &str) -> Option<&str> {
        self.entries.get(key).map(String::as_str)
    }

    pub(crate) fn get(&self, key: &str) -> Result<&str, Error> {
        self.find(key).ok_or_else(|| Error::missing_data(key))
    }

    /// Returns the entries whose keys start with `prefix`, in order, and without the prefix.
    pub(crate) fn under(&self, prefix: String) -> impl Iterator<Item = (&str, &str)> {
        let entries = self.entries.range(prefix.clone()..);
        entries.map_while(move |(key, value)| Some((key.strip_prefix(&prefix)?, value.as_str())))
    }
}

#[cfg(test)]
pub(crate) fn tags() -> impl Iterator<Item = &'static str> {
    ROWS.keys().copied()
}
