//! Quoting for commands that the user may paste into a shell.

use shardloom_api::text::escape_bytes;

/// Quotes a word for a POSIX shell, if necessary.
pub(crate) fn quote(word: &str) -> String {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "_@%+=:,./-".contains(character);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Returns the hint for a list's next page. `flags` ends with the flag that takes the words of `cursor`.
pub(crate) fn next_page_hint(flags: &str, cursor: &[impl AsRef<str>]) -> String {
    let words = Vec::from_iter(cursor.iter().map(|word| quote_printable(word.as_ref())));
    // After `=`, a value may start with a hyphen.
    let separator = if words.len() == 1 { '=' } else { ' ' };
    let shell = if words.iter().any(|word| word.starts_with('$')) { " in Bash or Zsh" } else { "" };
    format!("there may be more results; continue{shell} with {flags}{separator}{}\n", words.join(" "))
}

/// Like [`quote`], but writes control characters as escapes, which Bash and Zsh expand.
fn quote_printable(word: &str) -> String {
    if !word.contains(char::is_control) {
        return quote(word);
    }
    // In a shell without this syntax, `\'` would end the quotation.
    format!("$'{}'", escape_bytes(word.as_bytes()).replace('\'', r"\x27"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pasted_cursor_is_unchanged() {
        let parts = ["", "a", "-", " ", "'", "\"", "\\", "$a", "$(echo)", "`", "*", "~", "\n", "\x1b", "é"];
        let cursor =
            Vec::from_iter(parts.iter().flat_map(|first| parts.map(|second| format!("{first}{second}"))));
        let hint = next_page_hint("--after", &cursor);
        let (_, words) = hint.trim_end().split_once("in Bash or Zsh with --after").unwrap();
        assert!(!words.contains(char::is_control), "{words}");
        let script = format!(r"printf '%s\0' {words}");
        let output = std::process::Command::new("bash").args(["-c", &script]).output().unwrap();
        assert_eq!(Vec::from_iter(String::from_utf8(output.stdout).unwrap().split_terminator('\0')), cursor);
    }

    #[test]
    fn quotes_only_special_words() {
        assert_eq!(["a:1", "", "$a b", "it's"].map(quote), ["a:1", "''", "'$a b'", r"'it'\''s'"]);
    }
}
