//! The text form of a random ID: exactly 16 hexadecimal digits, written in lower case.

use std::fmt;

use serde::{Deserialize, Deserializer, Serializer};

/// Maximum characters of invalid input that an error quotes: enough to recognise it without flooding a log.
const QUOTED_CHARS_MAX: usize = 40;

/// The text is not an ID of 16 hexadecimal digits.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid id {text:?}: expected 16 hexadecimal digits")]
pub struct ParseIdError {
    text: String,
}

pub(super) fn parse(text: &str) -> Result<u64, ParseIdError> {
    let digits = text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    match u64::from_str_radix(text, 16) {
        Ok(id) if digits => Ok(id),
        _ => Err(ParseIdError { text: text.chars().take(QUOTED_CHARS_MAX).collect() }),
    }
}

pub(super) fn format(id: u64, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    write!(f, "{id:016x}")
}

/// Serializes as text in human-readable formats, and as a plain integer otherwise.
pub(super) fn serialize<S: Serializer>(id: &u64, serializer: S) -> Result<S::Ok, S::Error> {
    if serializer.is_human_readable() {
        serializer.collect_str(&format_args!("{id:016x}"))
    } else {
        serializer.serialize_u64(*id)
    }
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    if deserializer.is_human_readable() {
        let text = String::deserialize(deserializer)?;
        parse(&text).map_err(serde::de::Error::custom)
    } else {
        u64::deserialize(deserializer)
    }
}
