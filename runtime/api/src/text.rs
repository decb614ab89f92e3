//! Handling of untrusted text. [`escape_multiline`] and [`escape_line`] escape it for display, since it could
//! otherwise forge a line from another source or control the terminal. [`decode`] decodes a file in any
//! supported encoding.

use std::borrow::Cow;
use std::fmt::Write as _;

use encoding_rs::{DecoderResult, UTF_8};

/// The byte order mark, which editors write first to indicate a file's encoding.
const BOM: char = '\u{feff}';

/// A file's bytes are not text, or use an unsupported encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodingError {
    #[error("line {line} is not valid UTF-8 text; save the file as UTF-8")]
    Malformed { line: usize },
    #[error("line {line} contains a NUL character; remove it, or save the file as UTF-8")]
    Nul { line: usize },
}

/// Decodes a text file that is UTF-8, or UTF-16 with a byte order mark as written by editors and PowerShell.
///
/// NUL is an error, because UTF-16 without a mark would otherwise pass for UTF-8.
pub fn decode(bytes: &[u8]) -> Result<String, EncodingError> {
    let mut decoder = UTF_8.new_decoder();
    let capacity = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
    let mut text = String::with_capacity(capacity.expect("the text fits in memory"));
    let (result, _) = decoder.decode_to_string_without_replacement(bytes, &mut text, true);
    let line_after = |text: &str| 1 + text.matches('\n').count();
    match (text.split_once('\0'), result) {
        (Some((before, _)), _) => Err(EncodingError::Nul { line: line_after(before) }),
        (None, DecoderResult::InputEmpty) => Ok(text),
        (None, _) => Err(EncodingError::Malformed { line: line_after(&text) }),
    }
}

/// Returns a hint to append to the name of an unparsable file that contains a confusable character, or an
/// empty string.
pub fn confusable_hint(text: &str) -> String {
    let kind = |character| match character {
        '\u{a0}' | '\u{202f}' => Some("a no-break space"),
        '\u{200b}' | '\u{2060}' | BOM => Some("an invisible character"),
        '“' | '”' | '„' | '‘' | '’' => Some("a curly quote"),
        _ => None,
    };
    let lines = text.lines().zip(1..).filter(|(line, _)| !line.trim_start().starts_with('#'));
    let mut matches = lines.filter_map(|(line, number)| Some((number, line.chars().find_map(kind)?)));
    matches.next().map_or_else(String::new, |(number, kind)| {
        format!(" (line {number} has {kind}, possibly from pasted text; retype it)")
    })
}

/// Escapes all control and [layout](is_layout) characters except tabs.
pub fn escape_line(text: &str) -> Cow<'_, str> {
    escape_controls(text, |character| character == '\t')
}

/// Escapes all control characters except newlines and tabs.
pub fn escape_multiline(text: &str) -> Cow<'_, str> {
    escape_controls(text, |character| matches!(character, '\n' | '\t') || is_layout(character))
}

/// Escapes bytes reversibly. A backslash is doubled, and each byte that is not printable becomes `\xNN`.
pub fn escape_bytes(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    let hex = |text: &mut String, bytes: &[u8]| {
        for byte in bytes {
            // Writing to a `String` cannot fail.
            let _ = write!(text, "\\x{byte:02x}");
        }
    };
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '\\' => text.push_str("\\\\"),
                _ if character.is_control() => hex(&mut text, character.encode_utf8(&mut [0; 4]).as_bytes()),
                _ => text.push(character),
            }
        }
        hex(&mut text, chunk.invalid());
    }
    text
}

/// Escapes the characters that JSON allows in strings, but that control a terminal or reorder its text.
pub fn escape_json(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for character in json.chars() {
        if character > '~' && character.is_control() || is_layout(character) {
            let _ = write!(escaped, "\\u{:04x}", u32::from(character));
        } else {
            escaped.push(character);
        }
    }
    escaped
}

/// Whether a character breaks a line or changes the direction of text.
pub fn is_layout(character: char) -> bool {
    matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn escape_controls(text: &str, is_allowed: impl Fn(char) -> bool) -> Cow<'_, str> {
    let is_safe =
        |character: char| !(character.is_control() || is_layout(character)) || is_allowed(character);
    if text.chars().all(is_safe) {
        return Cow::Borrowed(text);
    }
    let mut escaped_text = String::with_capacity(text.len());
    for character in text.chars() {
        if is_safe(character) {
            escaped_text.push(character);
        } else {
            escaped_text.extend(character.escape_default());
        }
    }
    Cow::Owned(escaped_text)
}

/// Strips the characters that editors, shells and web pages add around a saved or typed token or secret.
pub fn trim_token(text: &str) -> String {
    let is_padding = |letter: char| {
        letter.is_whitespace()
            || matches!(letter, '\u{feff}' | '\u{200b}'..='\u{200d}' | '\u{2060}' | '"' | '\'')
    };
    let text = text.trim_matches(is_padding);
    text.strip_prefix("Bearer ").unwrap_or(text).trim_matches(is_padding).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_all_supported_encodings() {
        const TEXT: &str = "name = 'grün'\r\n";
        let text_with_bom = format!("{BOM}{TEXT}");
        let units = |to_bytes: fn(u16) -> [u8; 2]| {
            text_with_bom.encode_utf16().flat_map(to_bytes).collect::<Vec<u8>>()
        };
        let utf_16 = [units(u16::to_le_bytes), units(u16::to_be_bytes)];
        for bytes in [TEXT.as_bytes(), text_with_bom.as_bytes(), &utf_16[0], &utf_16[1]] {
            assert_eq!(decode(bytes), Ok(TEXT.to_owned()));
        }
        assert_eq!(decode(b""), Ok(String::new()));
    }

    #[test]
    fn invalid_text_names_its_line() {
        let cases: [(&[u8], usize); 4] =
            [(b"a\ngr\xfcn\nb", 2), (b"a\nb\n\xc3", 3), (b"\xff\xfea\0\n\0b", 2), (b"\xff\xfe\x00\xd8", 1)];
        for (bytes, line) in cases {
            assert_eq!(decode(bytes), Err(EncodingError::Malformed { line }), "{bytes:?}");
        }
        assert_eq!(decode(b"a\0\n\0b\0"), Err(EncodingError::Nul { line: 1 }));
        assert_eq!(decode(b"a\nb\0"), Err(EncodingError::Nul { line: 2 }));
    }

    #[test]
    fn reports_confusable_character_and_line() {
        assert_eq!(confusable_hint("# it’s fine\nname = 'grün'"), "");
        assert!(confusable_hint("a = 1\nname\u{a0}= 'a'").contains("line 2 has a no-break space"));
        assert!(confusable_hint("name = “a”").contains("line 1 has a curly quote"));
    }

    #[test]
    fn escapes_control_characters() {
        assert_eq!(escape_line("grün\t"), "grün\t");
        assert_eq!(escape_line("a\n2026 ERROR b\u{1b}[31m"), "a\\n2026 ERROR b\\u{1b}[31m");
        assert_eq!(escape_line("a\u{202e}b\u{2028}"), r"a\u{202e}b\u{2028}");
        assert_eq!(escape_multiline("a\tb\n\u{7}"), "a\tb\n\\u{7}");
    }
}
