//! Derives a migration's hash, and the part of its text that runs.

use shardloom_protocol::digest::Digest;

use super::lexer::with_line_feeds;

/// The words with which tools introduce a section that reverts a migration.
const DOWN_WORDS: [&str; 6] = ["down", "downs", "downgrade", "undo", "rollback", "revert"];
const UP_WORDS: [&str; 3] = ["up", "ups", "upgrade"];
const TERN_MARKER: &str = "create above / drop below";
/// The other words that a marker may have.
const FILLER_WORDS: [&str; 6] = ["sql", "migration", "migrate", "goose", "script", "section"];

/// Returns the text that a migration's hash covers. Objects store that hash, so these rules must never
/// change.
pub(super) fn normalize(script: &str) -> String {
    // A checkout on another system must not look like an edit.
    without_down_sections(script.trim_start_matches('\u{feff}')).replace("\r\n", "\n")
}

pub(super) fn hash(normalized: &str) -> String {
    Digest::compute(normalized.trim().as_bytes()).to_string()
}

/// Returns the hash that release 0.1.0 stored for this script while its file was in a single-byte encoding.
pub(super) fn hash_before_transcoding(normalized: &str) -> String {
    hash(&normalized.replace(|character: char| !character.is_ascii(), "\u{fffd}"))
}

/// Blanks the sections that revert a script, as goose, sql-migrate, dbmate and the npm package `sqlite` mark
/// them. Line numbers stay the same.
fn without_down_sections(script: &str) -> String {
    let (has_up_section, mut is_down) = (script.lines().any(|line| starts_section(line, "up")), false);
    let mut is_kept = |line: &str| {
        // On its own, `-- down` may be an ordinary comment.
        let starts_down = starts_section(line, "down") && (has_up_section || line.contains(['+', ':']));
        is_down = starts_down || is_down && !starts_section(line, "up");
        !is_down
    };
    script.split_inclusive('\n').map(|line| if is_kept(line) { line } else { "\n" }).collect()
}

fn starts_section(line: &str, direction: &str) -> bool {
    let Some(comment) = line.trim_start().strip_prefix("--").map(str::to_lowercase) else { return false };
    match Vec::from_iter(comment.split_whitespace())[..] {
        ["+goose" | "+migrate", word, ..] => word == direction,
        [word] if word == direction => true,
        [word, ..] => word.strip_prefix("migrate:") == Some(direction),
        [] => false,
    }
}

/// Returns the statements to run, on their original lines. Fails if SQL follows a comment that may or may not
/// start a down section.
pub(super) fn executable(normalized: &str) -> Result<String, String> {
    let script = without_down_sections(&with_line_feeds(normalized));
    let is_up =
        |line: &str| Marker::parse(line, &UP_WORDS).is_some_and(|marker| marker.is_bare || marker.is_label);
    let has_up_section = script.lines().any(is_up);
    let mut output = String::new();
    let mut is_down = false;
    let mut doubtful_line = None;
    for (number, line) in (1..).zip(script.split_inclusive('\n')) {
        is_down &= !is_up(line);
        match Marker::parse(line, &DOWN_WORDS).filter(|_| !is_down) {
            Some(marker) if marker.is_bare && (has_up_section || marker.is_distinctive) => is_down = true,
            Some(marker) if marker.is_bare || marker.is_label || has_up_section && marker.word == "down" => {
                doubtful_line = Some(number)
            }
            _ => {}
        }
        let is_sql = !is_down && !line.trim().is_empty() && comment_text(line).is_none();
        if let Some(number) = doubtful_line.filter(|_| is_sql) {
            return Err(format!(
                "line {number} may start a down section. If it does, replace it with `-- migrate:down`. \
                 Otherwise reword the comment"
            ));
        }
        output.push_str(if is_down { "\n" } else { line });
    }
    Ok(output)
}

/// A comment line that starts with a direction.
struct Marker {
    word: String,
    /// Whether it says nothing else.
    is_bare: bool,
    /// Whether a colon follows the direction.
    is_label: bool,
    /// Whether it has a tool's punctuation or wording.
    is_distinctive: bool,
}

impl Marker {
    fn parse(line: &str, directions: &[&str]) -> Option<Marker> {
        let text = comment_text(line)?.to_lowercase().replace(TERN_MARKER, "down migration");
        let words = text.split(|character: char| !character.is_alphanumeric() && character != '_');
        let mut words = words.filter(|word| !word.is_empty() && !FILLER_WORDS.contains(word));
        let word = words.next().filter(|word| directions.contains(word))?;
        Some(Marker {
            word: word.to_owned(),
            is_bare: words.next().is_none(),
            is_label: text.contains(&format!("{word}:")),
            is_distinctive: ["!downs", "@undo", "down migration"].iter().any(|marker| text.contains(marker)),
        })
    }
}

fn comment_text(line: &str) -> Option<&str> {
    let line = line.trim();
    line.strip_prefix("--").or_else(|| line.strip_prefix("/*")?.strip_suffix("*/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_down_section_runs() {
        let ups = ["", "-- Up", "-- Up Migration", "-- UP --", "-- !Ups", "/* up */"];
        let downs = [
            "-- Down",
            "-- Down Migration",
            "-- DOWN --",
            "-- !Downs",
            "-- down.sql",
            "---- create above / drop below ----",
            "-- //@UNDO",
            "/* down */",
            "-- Down: remove it",
            "-- == Rollback ==",
            "-- +goose Down",
            "-- migrate:down transaction:false",
        ];
        for (up, down) in ups.iter().flat_map(|up| downs.map(|down| (up, down))) {
            for line_end in ["\n", "\r\n", "\r"] {
                let script = [up, "CREATE TABLE t(x);", down, "DROP TABLE t;"].join(line_end);
                match executable(&normalize(&script)) {
                    Ok(sql) => assert!(sql.contains("\nCREATE") && !sql.contains("DROP"), "{script:?}"),
                    Err(error) => assert!(
                        error.starts_with("line 3") && (up.is_empty() || down.contains("remove")),
                        "{script:?}"
                    ),
                }
            }
        }
    }

    #[test]
    fn ordinary_comments_change_nothing() {
        for comment in
            ["-- Undo the change of 0003", "-- downloads", "--rollback DROP TABLE t;", "-- down payments"]
        {
            let script = format!("{comment}\nSELECT 1;\n-- down\n");
            assert_eq!(executable(&normalize(&script)), Ok(script));
        }
    }
}
