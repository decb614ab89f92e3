//! Headers and trailers of HTTP as plain data, and back.
//!
//! Their values are bytes, and nearly always text. So they are kept as text: of a value that is none, each byte that is not
//! ASCII becomes a character of its own, from `BYTES` on, and a byte again where the value leaves.

use std::borrow::Cow;

use http::{HeaderMap, HeaderName, HeaderValue};

/// Where the characters begin that stand for bytes, in a block that is for private use.
const BYTES: u32 = 0xF700;

/// The byte that a character stands for.
fn byte_of(char: char) -> Option<u8> {
    u8::try_from(u32::from(char).checked_sub(BYTES)?).ok().filter(|byte| !byte.is_ascii())
}

/// A value as text.
pub fn to_text(value: &[u8]) -> String {
    match std::str::from_utf8(value) {
        // What has such characters of its own would leave as something else.
        Ok(text) if text.is_ascii() || !text.chars().any(|char| byte_of(char).is_some()) => text.to_owned(),
        _ => value.iter().map(|byte| kept(*byte)).collect(),
    }
}

fn kept(byte: u8) -> char {
    let char = if byte.is_ascii() { u32::from(byte) } else { BYTES + u32::from(byte) };
    char::from_u32(char).unwrap_or(char::REPLACEMENT_CHARACTER)
}

/// The value that a text was made of.
pub fn to_bytes(text: &str) -> Cow<'_, [u8]> {
    if text.is_ascii() || !text.chars().any(|char| byte_of(char).is_some()) {
        return Cow::Borrowed(text.as_bytes());
    }
    let mut bytes = Vec::with_capacity(text.len());
    for char in text.chars() {
        match byte_of(char) {
            Some(byte) => bytes.push(byte),
            None => bytes.extend(char.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    Cow::Owned(bytes)
}

/// A text for a guest that takes values as text alone: its bytes are read as Latin-1, which older programs send.
pub(crate) fn readable(text: String) -> String {
    if text.is_ascii() {
        return text;
    }
    text.chars().map(|char| byte_of(char).map_or(char, char::from)).collect()
}

/// As pairs of name and value, in order.
pub fn from_http(fields: &HeaderMap) -> Vec<(String, String)> {
    fields.iter().map(|(name, value)| (name.as_str().to_owned(), to_text(value.as_bytes()))).collect()
}

/// As HTTP has them; what is no valid field is left out.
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
    fn every_value_leaves_as_it_came_and_text_is_text() {
        assert_eq!(to_text("grüße".as_bytes()), "grüße");
        assert_eq!(readable(to_text(b"gr\xfc\xdfe")), "grüße");
        for value in [&b"plain"[..], b"gr\xfc\xdfe", "grüße".as_bytes(), "\u{F7FC}".as_bytes(), b"\xff\x80"]
        {
            assert_eq!(&*to_bytes(&to_text(value)), value);
        }
    }
}
