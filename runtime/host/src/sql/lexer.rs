//! Splits SQL into comments, quoted texts, words and punctuation.

use std::iter;

/// Returns the words and quoted texts. Omits schema names.
pub(super) fn tokenize(sql: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    for lexeme in lexemes(sql) {
        if lexeme == "." {
            tokens.pop();
        } else if lexeme.starts_with(is_word) || is_quoted(lexeme) {
            tokens.push(lexeme);
        }
    }
    tokens
}

/// Replaces each lone CR with LF outside quoted text. In SQLite, only a line feed ends a comment.
pub fn with_line_feeds(sql: &str) -> String {
    let mut output = String::with_capacity(sql.len());
    let mut lexemes = lexemes(sql).peekable();
    while let Some(lexeme) = lexemes.next() {
        output.push_str(if lexeme == "\r" && lexemes.peek() != Some(&"\n") { "\n" } else { lexeme });
    }
    output
}

/// Splits a script after each statement. The parts include all comments and whitespace.
pub(super) fn statements(mut sql: &str) -> impl Iterator<Item = &str> {
    iter::from_fn(move || {
        let is_trigger = ["create trigger", "create temp trigger", "create temporary trigger"]
            .iter()
            .any(|start| starts_with(sql, start));
        let mut previous = ["", ""];
        let mut length = 0;
        for lexeme in lexemes(sql) {
            length += lexeme.len();
            if lexeme == ";" && (!is_trigger || previous[0] == ";" && previous[1].eq_ignore_ascii_case("end"))
            {
                break;
            }
            if !is_blank(lexeme) {
                previous = [previous[1], lexeme];
            }
        }
        let (statement, rest) = sql.split_at(length);
        sql = rest;
        (length > 0).then_some(statement)
    })
}

/// Returns the lexemes other than comments, whitespace and semicolons, without their outer quotes.
pub(super) fn terms(sql: &str) -> impl Iterator<Item = &str> {
    lexemes(sql)
        .filter(|lexeme| !is_blank(lexeme) && *lexeme != ";")
        .map(|lexeme| lexeme.trim_matches(['[', ']', '"', '\'', '`']))
}

/// Whether a statement starts with these terms, which are separated by spaces.
pub(super) fn starts_with(sql: &str, start: &str) -> bool {
    let mut terms = terms(sql);
    start.split(' ').all(|word| terms.next().is_some_and(|term| term.eq_ignore_ascii_case(word)))
}

/// Returns the statement that starts on a line, without its strings and comments. Line numbers stay the same.
pub fn unquoted_from_line(sql: &str, line: usize) -> String {
    let sql = with_line_feeds(sql);
    let mut output = String::new();
    let mut current = 1;
    for lexeme in lexemes(&sql) {
        if lexeme == ";" && current >= line {
            break;
        }
        if current >= line && !is_quoted(lexeme) && !is_blank(lexeme) {
            output.push_str(lexeme);
        }
        output.extend(lexeme.matches('\n').inspect(|_| current += 1));
    }
    output
}

pub fn quote_identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

fn is_blank(lexeme: &str) -> bool {
    lexeme.trim_ascii().is_empty() || lexeme.starts_with("--") || lexeme.starts_with("/*")
}

fn lexemes(mut sql: &str) -> impl Iterator<Item = &str> {
    iter::from_fn(move || {
        let first = sql.chars().next()?;
        let through =
            |start: usize, end: &str| sql[start..].find(end).map_or(sql.len(), |at| start + at + end.len());
        let length = match first {
            _ if sql.starts_with("--") => sql.find(['\n', '\r']).unwrap_or(sql.len()),
            _ if sql.starts_with("/*") => through(2, "*/"),
            '[' => through(1, "]"),
            '"' | '\'' | '`' => {
                let mut end = 0;
                while sql[end..].starts_with(first) {
                    end = through(end + 1, &sql[..1]);
                }
                end
            }
            _ => sql.find(|character| !is_word(character)).unwrap_or(sql.len()).max(1),
        };
        let (lexeme, rest) = sql.split_at(length);
        sql = rest;
        Some(lexeme)
    })
}

fn is_word(character: char) -> bool {
    character.is_alphanumeric() || "_$".contains(character) || !character.is_ascii()
}

fn is_quoted(lexeme: &str) -> bool {
    lexeme.starts_with(['[', '"', '\'', '`'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mixed_line_ends_end_comments_and_spare_strings() {
        let script = "-- it's\rSELECT '\r--\r';\n-- b\r\nSELECT 2 -- c\r";
        assert_eq!(with_line_feeds(script), "-- it's\nSELECT '\r--\r';\n-- b\r\nSELECT 2 -- c\n");
    }
}
