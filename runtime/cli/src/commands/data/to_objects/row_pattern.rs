//! Patterns that locate an object's key in a row or bucket name, such as `cart/{key}` or `{key}\0*`.

use std::str::FromStr;

/// Placeholder for the key.
const KEY: &str = "{key}";

/// A pattern with exactly one `{key}`. A leading or trailing `*` matches any text, and `\0` matches a zero
/// byte.
#[derive(Clone, Debug)]
pub(crate) struct RowPattern {
    /// The pattern as the user typed it.
    pub(crate) source: String,
    has_leading_wildcard: bool,
    prefix: String,
    suffix: String,
    has_trailing_wildcard: bool,
}

impl FromStr for RowPattern {
    type Err = String;

    fn from_str(source: &str) -> Result<RowPattern, String> {
        let text = source.replace("\\0", "\0").replace("\\x00", "\0");
        let (prefix, suffix) =
            text.split_once(KEY).ok_or("the pattern must contain {key}, which matches the object's key")?;
        let pattern = RowPattern {
            source: source.to_owned(),
            has_leading_wildcard: prefix.starts_with('*'),
            prefix: prefix.strip_prefix('*').unwrap_or(prefix).to_owned(),
            suffix: suffix.strip_suffix('*').unwrap_or(suffix).to_owned(),
            has_trailing_wildcard: suffix.ends_with('*'),
        };
        if prefix == "*" || suffix == "*" || suffix.contains(KEY) {
            return Err("{key} must appear exactly once, and not directly next to a *".into());
        }
        if pattern.prefix.contains('*') || pattern.suffix.contains('*') {
            return Err("* is allowed only at the start or end of the pattern".into());
        }
        Ok(pattern)
    }
}

impl RowPattern {
    /// Returns every key that `name` can match. There may be several, because a key can contain the pattern's
    /// delimiters.
    pub(crate) fn keys<'a>(&self, name: &'a [u8]) -> Vec<&'a str> {
        let (prefix, suffix) = (self.prefix.as_bytes(), self.suffix.as_bytes());
        let start_offsets = (0..=name.len()).filter(|start| match self.has_leading_wildcard {
            true => name[..*start].ends_with(prefix),
            false => name[..*start] == *prefix,
        });
        let is_end = |end: &usize| match self.has_trailing_wildcard {
            true => name[*end..].starts_with(suffix),
            false => name[*end..] == *suffix,
        };
        let keys = start_offsets
            .flat_map(|start| (start..=name.len()).filter(is_end).map(move |end| &name[start..end]));
        keys.filter_map(|key| str::from_utf8(key).ok()).filter(|key| !key.contains('\0')).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returns_all_matching_keys() {
        for (pattern, name, keys) in [
            ("{key}", "ada", &["ada"][..]),
            ("{key}", "ada\0tea", &[]),
            ("{key}\\0*", "ada\0tea\0green", &["ada"]),
            ("cart/{key}", "cart/a/b", &["a/b"]),
            ("cart/{key}", "order/ada", &[]),
            ("*/{key}", "cart/a/b", &["a/b", "b"]),
            ("{key}:*", "room:7:seat", &["room", "room:7"]),
        ] {
            assert_eq!(
                pattern.parse::<RowPattern>().unwrap().keys(name.as_bytes()),
                keys,
                "{pattern} {name:?}"
            );
        }
        for invalid in ["ada", "{key}*", "*{key}", "{key}/{key}", "a*b/{key}"] {
            assert!(invalid.parse::<RowPattern>().is_err(), "{invalid}");
        }
    }
}
