//! Finds characters that get into SQL when it is copied from a web page or a document.

use anyhow::bail;
use shardloom_api::text::confusable_hint;
use shardloom_host::sql::unquoted_from_line;

const NO_BREAK_SPACES: [char; 2] = ['\u{a0}', '\u{202f}'];

/// Returns a hint if the statement that failed has a pasted character outside its strings.
pub(super) fn hint(message: &str, script: &str) -> String {
    let start = message.rsplit_once("(line ").and_then(|(_, rest)| rest.trim_end_matches(')').parse().ok());
    confusable_hint(&unquoted_from_line(script, start.unwrap_or(1)))
}

/// Rejects a no-break space outside quotes and comments. SQLite reads it as a letter, so it would silently
/// join a column's name and type into one name.
pub(super) fn check_spaces(script: &str) -> anyhow::Result<()> {
    if !script.contains(NO_BREAK_SPACES) {
        return Ok(());
    }
    // Without its semicolons, the script counts as one statement.
    let unquoted = unquoted_from_line(&script.replace(';', " "), 1);
    match unquoted.lines().position(|line| line.contains(NO_BREAK_SPACES)) {
        None => Ok(()),
        Some(index) => bail!(
            "line {} has a no-break space, possibly from pasted text; retype it, or quote the name that \
             contains it",
            index + 1
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_only_unquoted_no_break_spaces() {
        let quoted = "-- a\u{a0}b\nSELECT 'a;\u{a0}b' AS \"c\u{a0}d\";\n";
        assert!(check_spaces(quoted).is_ok());
        let error = check_spaces(&format!("{quoted}SELECT 1; CREATE TABLE t(name\u{a0}TEXT);")).unwrap_err();
        assert!(error.to_string().starts_with("line 3 has a no-break space"), "{error}");
    }
}
