//! Checks the numbered protocol rules in the code against the page that documents them.
//!
//! On the page, a rule is a heading of the form `Rule 3: ...`. The list items below it start with the names
//! of the variants that disable it in tests. In the code, each variant's doc comment starts with its rule
//! number.

use std::collections::BTreeSet;

use crate::Tree;

/// The page that documents the rules.
const PAGE: &str = "docs/design/protocol.md";
/// The source file that declares the variants.
const CODE: &str = "runtime/sharding/src/protocol/rules.rs";
/// The directory in which rules are cited by number.
const CITATION_ROOT: &str = "runtime/";

/// Reports variants whose rule number differs between the page and the code.
pub fn mismatches(tree: &Tree) -> Vec<String> {
    let (page, code) = (variants_in_page(text(tree, PAGE)), variants_in_code(text(tree, CODE)));
    if page.is_empty() || code.is_empty() {
        return vec![format!("no variants were found in {PAGE} or in {CODE}: has one of them moved?")];
    }
    let describe_missing =
        |variants: &BTreeSet<RuleVariant>, file: &str, other_file: &str, variant: &RuleVariant| {
            let (rule, name) = variant;
            let same_name = variants.iter().find(|(_, rule_name)| rule_name == name);
            let instead = same_name.map_or(String::new(), |(rule, _)| format!(", but under rule {rule}"));
            format!("{file} does not have `{name}` under rule {rule}{instead}: {other_file} has it there")
        };
    let lacks_page = code.difference(&page).map(|variant| describe_missing(&page, PAGE, CODE, variant));
    let lacks_code = page.difference(&code).map(|variant| describe_missing(&code, CODE, PAGE, variant));
    lacks_page.chain(lacks_code).collect()
}

/// Reports citations of rules that the page does not define.
pub fn unknown_citations(tree: &Tree) -> Vec<String> {
    let known_rules: BTreeSet<u32> = text(tree, PAGE).lines().filter_map(parse_heading).collect();
    let mut violations = Vec::new();
    for (path, text) in tree.sources().filter(|(path, _)| path.starts_with(CITATION_ROOT)) {
        for (line, rule) in citations(text).into_iter().filter(|(_, rule)| !known_rules.contains(rule)) {
            violations.push(format!("{path}:{line} cites rule {rule}, which {PAGE} does not have"));
        }
    }
    violations
}

/// A rule number and a variant name.
type RuleVariant = (u32, String);

fn text<'a>(tree: &'a Tree, path: &str) -> &'a str {
    tree.text(path).unwrap_or_default()
}

/// Parses the rule number from a heading.
fn parse_heading(line: &str) -> Option<u32> {
    let (number, _) = line.trim_start_matches('#').trim_start().strip_prefix("Rule ")?.split_once(':')?;
    number.parse().ok().filter(|_| line.starts_with('#'))
}

fn variants_in_page(text: &str) -> BTreeSet<RuleVariant> {
    let (mut rule, mut variants) = (None, BTreeSet::new());
    for line in text.lines() {
        if line.starts_with('#') {
            rule = parse_heading(line);
        }
        let name = line.strip_prefix("- `").and_then(|item| item.split_once('`'));
        variants.extend(rule.zip(name).map(|(rule, (name, _))| (rule, name.to_owned())));
    }
    variants
}

fn variants_in_code(text: &str) -> BTreeSet<RuleVariant> {
    let variants = text.split_once("pub enum Rule {").and_then(|(_, rest)| rest.split_once("\n}"));
    let (mut rule, mut found_variants) = (0, BTreeSet::new());
    for line in variants.map_or("", |(variants, _)| variants).lines().map(str::trim) {
        if let Some(comment) = line.strip_prefix("///") {
            rule = comment.split_once(':').and_then(|(number, _)| number.trim().parse().ok()).unwrap_or(rule);
        } else if let Some(name) = line.strip_suffix(',') {
            // A variant without its own number is assigned to rule 0, which does not exist.
            found_variants.insert((std::mem::take(&mut rule), name.to_owned()));
        }
    }
    found_variants
}

/// Returns the line and number of each rule cited as `rule 3`, `rules 3 and 4` or `rules 3, 4`.
fn citations(text: &str) -> Vec<(usize, u32)> {
    let words = text.lines().enumerate().flat_map(|(line, text)| {
        let words = text.split_whitespace().filter(|word| !word.starts_with("//"));
        words.map(move |word| (line + 1, word))
    });
    let (mut citations, mut listing) = (Vec::new(), false);
    for (line, word) in words {
        let digits = word.find(|c: char| !c.is_ascii_digit()).unwrap_or(word.len());
        let (number, rest) = word.split_at(digits);
        listing = match number.parse() {
            Ok(rule) if listing => {
                citations.push((line, rule));
                matches!(rest, "" | ",")
            }
            _ => matches!(word.trim_start_matches('('), "rule" | "rules") || listing && word == "and",
        };
    }
    citations
}

#[cfg(test)]
mod tests {
    use super::*;

    const RULES: &str =
        "pub enum Rule {\n    /// 1: one.\n    First,\n    /// 2: two,\n    /// and more.\n    Second,\n}\n";

    fn check(page: &str, code: &str) -> Vec<String> {
        mismatches(&Tree::from_files(&[(PAGE, page), (CODE, code)]))
    }

    #[test]
    fn detects_missing_or_moved_variant() {
        let page =
            "# Rules\n- `Other`\n### Rule 1: a\n- `First`: x\n### Rule 2: b\n- `Second`: y\n## End\n- `c`";
        assert_eq!(check(page, RULES), Vec::<String>::new());
        assert_eq!(
            check(page, &RULES.replace("Second", "Renamed")),
            [
                format!("{PAGE} does not have `Renamed` under rule 2: {CODE} has it there"),
                format!("{CODE} does not have `Second` under rule 2: {PAGE} has it there"),
            ]
        );
        let moved_violations = check(&page.replace("Rule 2", "Rule 3"), RULES);
        assert_eq!(
            moved_violations[0],
            format!("{PAGE} does not have `Second` under rule 2, but under rule 3: {CODE} has it there")
        );
        assert_eq!(check("", RULES).len(), 1);
        assert_eq!(check(page, &RULES.replace("2: two", "two")).len(), 2);
    }

    #[test]
    fn detects_unknown_rule_citation() {
        let page = "## Rule 1: a\n## Rule 2: b";
        let code = "// (rule 1) and 9 lives\n/// By rules 1, 2 and\n/// 3: so.\n// The rule\n// 4.";
        let violations = unknown_citations(&Tree::from_files(&[(PAGE, page), ("runtime/a.rs", code)]));
        let cites = |line, rule| format!("runtime/a.rs:{line} cites rule {rule}, which {PAGE} does not have");
        assert_eq!(violations, [cites(3, 3), cites(5, 4)]);
    }
}
