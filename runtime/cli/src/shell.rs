//! Quoting for commands that the user may paste into a shell.

/// Quotes a word for a POSIX shell, if necessary.
pub(crate) fn quote(word: &str) -> String {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "_@%+=:,./-".contains(character);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_only_special_words() {
        assert_eq!(["a:1", "", "$a b", "it's"].map(quote), ["a:1", "''", "'$a b'", r"'it'\''s'"]);
    }
}
