//! Reversible escaping of bytes as readable text. Printable characters are unchanged, a backslash is doubled,
//! and every other byte becomes `\x` and two hex digits.

pub(crate) use shardloom_api::text::escape_bytes as escape;

use shardloom::problem::{Code, Problem};

/// Reverses [`escape`]. Fails on an invalid escape sequence.
pub(crate) fn unescape(text: &str) -> Result<Vec<u8>, Problem> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('\\') {
        bytes.extend(before.as_bytes());
        let hex = after.strip_prefix('x').and_then(|digits| digits.get(..2));
        let hex = hex.filter(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
        let byte = hex.and_then(|digits| u8::from_str_radix(digits, 16).ok());
        rest = match (byte, after.strip_prefix('\\')) {
            (Some(byte), _) => {
                bytes.push(byte);
                &after[3..]
            }
            (None, Some(after)) => {
                bytes.push(b'\\');
                after
            }
            (None, None) => {
                let message = format!(
                    "{text:?} has an invalid escape: a backslash must be doubled, or followed by x and two \
                     hex digits"
                );
                return Err(Problem::new(Code::BadRequest, message));
            }
        };
    }
    bytes.extend(rest.as_bytes());
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_printable_text() {
        assert_eq!(escape("tea für zwei".as_bytes()), "tea für zwei");
        assert_eq!(escape(b"a\\b\0\n\xff"), "a\\\\b\\x00\\x0a\\xff");
        for wrong in ["\\", "\\x1", "\\xzz", "\\n", "a\\x+1"] {
            assert!(unescape(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn round_trips_all_bytes() {
        for first in 0..=u8::MAX {
            for second in 0..=u8::MAX {
                let bytes = [b'a', first, second, b'1', b'2'];
                assert_eq!(unescape(&escape(&bytes)).unwrap(), bytes);
            }
        }
    }
}
