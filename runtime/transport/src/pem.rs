//! Tolerant parsing of PEM files. An editor may have added a byte order mark, two files may have been
//! concatenated without a newline, and a secret store may have joined all lines into one.

use encoding_rs::UTF_8;

/// The delimiter around the labels of a PEM block.
const DASHES: &str = "-----";
/// The line length of a PEM body.
const LINE_CHARS: usize = 64;

/// Returns the blocks of a PEM file in standard form. Text between blocks is dropped.
pub fn normalize(file: &[u8]) -> Vec<u8> {
    // Text between blocks may be in any encoding. In a block, an invalid byte fails the Base64 decoding.
    let (text, _, _) = UTF_8.decode(file);
    let (mut blocks, mut rest) = (String::new(), text.as_ref());
    while let Some((label, after)) = next_block(rest) {
        let end = format!("{DASHES}END {label}{DASHES}");
        let Some((body, next)) = after.split_once(&end) else { break };
        let body = body.replace("\\r", "").replace("\\n", "");
        let chars: Vec<char> = body.chars().filter(|character| !character.is_whitespace()).collect();
        blocks.push_str(&format!("{DASHES}BEGIN {label}{DASHES}\n"));
        for line in chars.chunks(LINE_CHARS) {
            blocks.extend(line);
            blocks.push('\n');
        }
        blocks.push_str(&format!("{end}\n"));
        rest = next;
    }
    blocks.into_bytes()
}

/// Returns the label of the next block, and the text after its first line.
fn next_block(text: &str) -> Option<(&str, &str)> {
    let (_, text) = text.split_once("-----BEGIN ")?;
    text.split_once(DASHES)
}

/// Returns an error message for a file that has no block of the given kind. It never quotes the file's data,
/// which may be secret.
pub fn missing_block_message(file: &[u8], kind: &str) -> String {
    let normalized_text = normalize(file);
    let text = String::from_utf8_lossy(&normalized_text);
    match next_block(&text) {
        Some((label, _)) if label.starts_with("ENCRYPTED") || text.contains("ENCRYPTED") => {
            "the file is encrypted; decrypt it with `openssl pkey -in FILE -out DECRYPTED`".to_owned()
        }
        Some((label, _)) => format!("expected a {kind}, found a {}", label.to_lowercase()),
        None => format!(
            "missing -----BEGIN {}----- line; the file is truncated or not in PEM format",
            kind.to_uppercase()
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOCK: &str = "-----BEGIN CERTIFICATE-----\nAAAA\nBBB=\n-----END CERTIFICATE-----\n";
    const NORMALIZED: &str = "-----BEGIN CERTIFICATE-----\nAAAABBB=\n-----END CERTIFICATE-----\n";

    fn read(file: &[u8]) -> String {
        String::from_utf8(normalize(file)).unwrap()
    }

    #[test]
    fn normalizes_encodings_and_whitespace() {
        let with_bom = format!("\u{feff}{}", BLOCK.replace('\n', "\r\n"));
        let utf_16: Vec<u8> = with_bom.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let one_line = BLOCK.replace('\n', " ");
        let escaped_pem = BLOCK.replace('\n', "\\n");
        let indented_pem = BLOCK.replace('\n', "\n    ");
        for file in [BLOCK, &with_bom, &one_line, &escaped_pem, &indented_pem] {
            assert_eq!(read(file.as_bytes()), NORMALIZED, "{file}");
        }
        assert_eq!(read(&utf_16), NORMALIZED);
    }

    #[test]
    fn concatenated_files_keep_all_blocks() {
        for separator in ["", "\n", "\u{feff}", "text of people\n"] {
            let joined_pem = format!("{}{separator}{BLOCK}", BLOCK.trim_end());
            assert_eq!(read(joined_pem.as_bytes()), format!("{NORMALIZED}{NORMALIZED}"), "{separator:?}");
        }
    }

    #[test]
    fn error_message_omits_file_contents() {
        let key = "-----BEGIN PRIVATE KEY-----\nSECRET\n-----END PRIVATE KEY-----\n";
        let message = missing_block_message(key.as_bytes(), "certificate");
        assert_eq!(message, "expected a certificate, found a private key");
        let message = missing_block_message(&key.as_bytes()[..40], "private key");
        assert!(message.contains("BEGIN PRIVATE KEY") && !message.contains("SECRET"), "{message}");
        let encrypted_key = key.replace("PRIVATE KEY", "ENCRYPTED PRIVATE KEY");
        assert!(missing_block_message(encrypted_key.as_bytes(), "private key").contains("openssl pkey"));
    }
}
