//! Requirements for every source file: a module doc, a meaningful name and no unfinished work.

use crate::Tree;

/// Names that say nothing about a file's contents.
const VAGUE_NAMES: [&str; 8] = ["utils", "util", "common", "helpers", "helper", "types", "manager", "misc"];
/// Markers of unfinished work. They are split so that this file does not match itself.
const UNFINISHED_MARKERS: [&str; 5] = [
    concat!("todo", "!("),
    concat!("unimplemented", "!("),
    concat!("#[ig", "nore"),
    concat!("FIX", "ME"),
    concat!("XX", "X"),
];

/// Reports source files that do not start with a module doc.
pub fn undocumented(tree: &Tree) -> Vec<String> {
    let is_documented = |text: &str| {
        let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        lines.find(|line| !line.starts_with("#![")).is_some_and(|line| line.starts_with("//!"))
    };
    let violations = tree.sources().filter(|(_, text)| !is_documented(text));
    violations.map(|(path, _)| format!("{path} does not begin with a module doc (//!)")).collect()
}

/// Reports source files with vague names.
pub fn vague_names(tree: &Tree) -> Vec<String> {
    let is_vague =
        |path: &str| path.split('/').any(|part| VAGUE_NAMES.contains(&part.trim_end_matches(".rs")));
    let violations = tree.sources().filter(|(path, _)| is_vague(path));
    violations.map(|(path, _)| format!("{path}: the name says nothing about what is inside")).collect()
}

/// Reports unfinished work and ignored tests.
pub fn unfinished_work(tree: &Tree) -> Vec<String> {
    let mut violations = Vec::new();
    for (path, text) in tree.sources() {
        for (number, line) in text.lines().enumerate() {
            if let Some(marker) = UNFINISHED_MARKERS.iter().find(|marker| line.contains(*marker)) {
                violations.push(format!("{path}:{}: {marker}", number + 1));
            }
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count_problems(check: fn(&Tree) -> Vec<String>, path: &str, text: &str) -> usize {
        check(&Tree::from_files(&[(path, text)])).len()
    }

    #[test]
    fn detects_missing_module_doc() {
        assert_eq!(count_problems(undocumented, "a.rs", "#![allow(x)]\n\n//! Says.\nfn a() {}"), 0);
        assert_eq!(count_problems(undocumented, "a.rs", "fn a() {}"), 1);
        assert_eq!(count_problems(undocumented, "a.rs", ""), 1);
    }

    #[test]
    fn detects_vague_name() {
        assert_eq!(count_problems(vague_names, "src/planner.rs", ""), 0);
        assert_eq!(count_problems(vague_names, "src/utils.rs", ""), 1);
        assert_eq!(count_problems(vague_names, "src/helpers/a.rs", ""), 1);
    }

    #[test]
    fn detects_unfinished_work() {
        assert_eq!(count_problems(unfinished_work, "a.rs", "fn a() { done() }"), 0);
        for marker in UNFINISHED_MARKERS {
            assert_eq!(count_problems(unfinished_work, "a.rs", &format!("fn a() {{\n {marker} }}")), 1);
        }
    }
}
