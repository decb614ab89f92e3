//! Converts HTTP headers and trailers to and from plain strings.
//!
//! Field values are bytes but nearly always text, so they are stored as strings. If a value is not valid
//! UTF-8, each non-ASCII byte is escaped as the character `ESCAPE_BASE + byte`, and is restored on the way
//! out.

use std::borrow::Cow;

use http::{HeaderMap, HeaderName, HeaderValue};

/// The base of the characters that represent escaped bytes. It lies in a Unicode private use area.
const ESCAPE_BASE: u32 = 0xF700;

/// Returns the byte that `char` represents, if it is an escape character.
fn unescape_byte(char: char) -> Option<u8> {
    u8::try_from(u32::from(char).checked_sub(ESCAPE_BASE)?).ok().filter(|byte| !byte.is_ascii())
}

/// Converts a field value to a string losslessly.
pub fn to_text(value: &[u8]) -> String {
    match std::str::from_utf8(value) {
        // Text that already contains escape characters must be escaped too, or it would not round-trip.
        Ok(text) if text.is_ascii() || !text.chars().any(|char| unescape_byte(char).is_some()) => {
            text.to_owned()
        }
        _ => value.iter().map(|byte| escape_byte(*byte)).collect(),
    }
}

fn escape_byte(byte: u8) -> char {
    let char = if byte.is_ascii() { u32::from(byte) } else { ESCAPE_BASE + u32::from(byte) };
    char::from_u32(char).unwrap_or(char::REPLACEMENT_CHARACTER)
}

/// Restores the field value that [`to_text`] converted.
pub fn to_bytes(text: &str) -> Cow<'_, [u8]> {
    if text.is_ascii() || !text.chars().any(|char| unescape_byte(char).is_some()) {
        return Cow::Borrowed(text.as_bytes());
    }
    let mut bytes = Vec::with_capacity(text.len());
    for char in text.chars() {
        match unescape_byte(char) {
            Some(byte) => bytes.push(byte),
            None => bytes.extend(char.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    Cow::Owned(bytes)
}

/// Converts a value for a guest that only accepts text. Escaped bytes are decoded as Latin-1, which older
/// clients send.
pub(crate) fn escapes_to_latin1(text: String) -> String {
    if text.is_ascii() {
        return text;
    }
    text.chars().map(|char| unescape_byte(char).map_or(char, char::from)).collect()
}

/// Converts a header map to name-value pairs, preserving order.
pub fn from_http(fields: &HeaderMap) -> Vec<(String, String)> {
    fields.iter().map(|(name, value)| (name.as_str().to_owned(), to_text(value.as_bytes()))).collect()
}

/// Converts name-value pairs to a header map, skipping invalid fields.
pub fn to_http(fields: &[(String, String)]) -> HeaderMap {
    let field = |(name, value): &(String, String)| {
        Some((HeaderName::try_from(name).ok()?, HeaderValue::from_bytes(&to_bytes(value)).ok()?))
    };
    fields.iter().filter_map(field).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_round_trip() {
        assert_eq!(to_text("grüße".as_bytes()), "grüße");
        assert_eq!(escapes_to_latin1(to_text(b"gr\xfc\xdfe")), "grüße");
        for value in [&b"plain"[..], b"gr\xfc\xdfe", "grüße".as_bytes(), "\u{F7FC}".as_bytes(), b"\xff\x80"]
        {
            assert_eq!(&*to_bytes(&to_text(value)), value);
        }
    }
}
