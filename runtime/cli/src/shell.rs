//! Quoting for commands that the user may paste into a shell.

use shardloom_api::text::is_layout;

/// Quotes a word for a POSIX shell, if necessary. Characters that would not survive printing become escapes,
/// which Bash and Zsh expand. So does a backtick, which delimits commands in messages.
pub(crate) fn quote(word: &str) -> String {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "_@%+=:,./-".contains(character);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    let is_unprintable = |character: char| character.is_control() || is_layout(character) || character == '`';
    if word.contains(is_unprintable) {
        // In a shell without this syntax, `\'` would end the quotation.
        let escape = |character: char| match is_unprintable(character) || "'\\".contains(character) {
            true => character.to_string().bytes().map(|byte| format!("\\x{byte:02x}")).collect(),
            false => character.to_string(),
        };
        return format!("$'{}'", String::from_iter(word.chars().map(escape)));
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Returns the hint for a list's next page. `flags` ends with the flag that takes the words of `cursor`.
pub(crate) fn next_page_hint(flags: &str, cursor: &[impl AsRef<str>]) -> String {
    let words = Vec::from_iter(cursor.iter().map(|word| quote(word.as_ref())));
    // After `=`, a value may start with a hyphen.
    let separator = if words.len() == 1 { '=' } else { ' ' };
    let shell = if words.iter().any(|word| word.starts_with('$')) { " in Bash or Zsh" } else { "" };
    format!("there may be more results; continue{shell} with {flags}{separator}{}\n", words.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pasted_cursor_is_unchanged() {
        let parts = [
            "", "a", "-", " ", "'", "\"", "\\", "$a", "$(echo)", "`", "*", "~", "\n", "\x1b", "é", "\u{202e}",
        ];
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
