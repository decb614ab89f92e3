//! Finds comments that exceed the line width, which rustfmt does not wrap.

use crate::Tree;

/// The width set in `rustfmt.toml`.
const COLUMNS_MAX: usize = 110;

/// Directories of guest sources, which are exempt.
const EXEMPT: [&str; 3] = ["examples/", "guests/", "sdk/templates/"];

/// Reports comment lines that are too wide.
pub fn wide_comments(tree: &Tree) -> Vec<String> {
    let mut problems = Vec::new();
    for (path, text) in tree.sources().filter(|(path, _)| !EXEMPT.iter().any(|dir| path.starts_with(dir))) {
        let mut in_code_block = false;
        for (line, number) in text.lines().zip(1..) {
            let Some(comment) = line.trim_start().strip_prefix("//") else { continue };
            let comment = comment.trim_start_matches(['/', '!']).trim();
            in_code_block ^= comment.starts_with("```");
            // Code blocks, table rows and single words such as links cannot be wrapped.
            let can_wrap = !in_code_block && !comment.starts_with('|') && comment.contains(' ');
            if can_wrap && line.chars().count() > COLUMNS_MAX {
                problems.push(format!("{path}:{number}: the comment is wider than {COLUMNS_MAX} columns"));
            }
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_wide_comments() {
        let words = "word ".repeat(22);
        let text = format!(
            "//! Short.\n/// {words}\n//! | {words} |\n//! ```\n//! {words}\n//! ```\nconst A: &str = \"{words}\";"
        );
        let tree = Tree::from_files(&[("runtime/a.rs", &text), ("guests/a.rs", &text)]);
        assert_eq!(wide_comments(&tree), ["runtime/a.rs:2: the comment is wider than 110 columns"]);
    }
}
