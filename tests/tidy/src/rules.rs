//! The numbered rules of the protocol: the page that explains them, held against the code.
//!
//! A rule is a heading `Rule 3: ...` in the page. Below it stand the names of the variants that switch it off
//! in tests, as items that begin with the name. In the code, the doc comment of a variant begins with its
//! number.

use std::collections::BTreeSet;

use crate::Tree;

/// The page with the rules.
const PAGE: &str = "docs/design/protocol.md";
/// The source with the variants.
const CODE: &str = "runtime/sharding/src/protocol/rules.rs";
/// Where the rules are cited by number.
const CITING: &str = "runtime/";

/// Variants that page and code do not have under the same number.
pub fn mismatches(tree: &Tree) -> Vec<String> {
    let (page, code) = (in_page(text(tree, PAGE)), in_code(text(tree, CODE)));
    if page.is_empty() || code.is_empty() {
        return vec![format!("no variants were found in {PAGE} or in {CODE}: has one of them moved?")];
    }
    let missing = |from: &BTreeSet<Named>, place: &str, other: &str, named: &Named| {
        let (rule, name) = named;
        let elsewhere = from.iter().find(|(_, known)| known == name);
        let instead = elsewhere.map_or(String::new(), |(rule, _)| format!(", but under rule {rule}"));
        format!("{place} does not have `{name}` under rule {rule}{instead}: {other} has it there")
    };
    let lacks_page = code.difference(&page).map(|named| missing(&page, PAGE, CODE, named));
    let lacks_code = page.difference(&code).map(|named| missing(&code, CODE, PAGE, named));
    lacks_page.chain(lacks_code).collect()
}

/// Places in the code that cite a rule which the page does not have.
pub fn unknown(tree: &Tree) -> Vec<String> {
    let known: BTreeSet<u32> = text(tree, PAGE).lines().filter_map(heading).collect();
    let mut wrong = Vec::new();
    for (path, text) in tree.sources().filter(|(path, _)| path.starts_with(CITING)) {
        for (line, rule) in cited(text).into_iter().filter(|(_, rule)| !known.contains(rule)) {
            wrong.push(format!("{path}:{line} cites rule {rule}, which {PAGE} does not have"));
        }
    }
    wrong
}

/// The number of a rule, and the name of a variant.
type Named = (u32, String);

fn text<'a>(tree: &'a Tree, path: &str) -> &'a str {
    tree.text(path).unwrap_or_default()
}

/// The rule that a heading begins.
fn heading(line: &str) -> Option<u32> {
    let (number, _) = line.trim_start_matches('#').trim_start().strip_prefix("Rule ")?.split_once(':')?;
    number.parse().ok().filter(|_| line.starts_with('#'))
}

fn in_page(text: &str) -> BTreeSet<Named> {
    let (mut rule, mut found) = (None, BTreeSet::new());
    for line in text.lines() {
        if line.starts_with('#') {
            rule = heading(line);
        }
        let name = line.strip_prefix("- `").and_then(|item| item.split_once('`'));
        found.extend(rule.zip(name).map(|(rule, (name, _))| (rule, name.to_owned())));
    }
    found
}

fn in_code(text: &str) -> BTreeSet<Named> {
    let variants = text.split_once("pub enum Rule {").and_then(|(_, rest)| rest.split_once("\n}"));
    let (mut rule, mut found) = (0, BTreeSet::new());
    for line in variants.map_or("", |(variants, _)| variants).lines().map(str::trim) {
        if let Some(comment) = line.strip_prefix("///") {
            rule = comment.split_once(':').and_then(|(number, _)| number.trim().parse().ok()).unwrap_or(rule);
        } else if let Some(name) = line.strip_suffix(',') {
            // Without a number of its own a variant is under rule 0, which there is not.
            found.insert((std::mem::take(&mut rule), name.to_owned()));
        }
    }
    found
}

/// The rules that a source cites, as `rule 3`, `rules 3 and 4` or `rules 3, 4`, with the lines.
fn cited(text: &str) -> Vec<(usize, u32)> {
    let words = text.lines().enumerate().flat_map(|(line, text)| {
        let words = text.split_whitespace().filter(|word| !word.starts_with("//"));
        words.map(move |word| (line + 1, word))
    });
    let (mut found, mut listing) = (Vec::new(), false);
    for (line, word) in words {
        let digits = word.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(word.len());
        let (number, rest) = word.split_at(digits);
        listing = match number.parse() {
            Ok(rule) if listing => {
                found.push((line, rule));
                matches!(rest, "" | ",")
            }
            _ => matches!(word.trim_start_matches('('), "rule" | "rules") || listing && word == "and",
        };
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    const RULES: &str =
        "pub enum Rule {\n    /// 1: one.\n    First,\n    /// 2: two,\n    /// and more.\n    Second,\n}\n";

    fn check(page: &str, code: &str) -> Vec<String> {
        mismatches(&Tree::of(&[(PAGE, page), (CODE, code)]))
    }

    #[test]
    fn a_variant_that_is_missing_or_elsewhere_is_named() {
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
        let moved = check(&page.replace("Rule 2", "Rule 3"), RULES);
        assert_eq!(
            moved[0],
            format!("{PAGE} does not have `Second` under rule 2, but under rule 3: {CODE} has it there")
        );
        assert_eq!(check("", RULES).len(), 1);
        assert_eq!(check(page, &RULES.replace("2: two", "two")).len(), 2);
    }

    #[test]
    fn a_cited_rule_that_there_is_not_is_found() {
        let page = "## Rule 1: a\n## Rule 2: b";
        let code = "// (rule 1) and 9 lives\n/// By rules 1, 2 and\n/// 3: so.\n// The rule\n// 4.";
        let found = unknown(&Tree::of(&[(PAGE, page), ("runtime/a.rs", code)]));
        let cites = |line, rule| format!("runtime/a.rs:{line} cites rule {rule}, which {PAGE} does not have");
        assert_eq!(found, [cites(3, 3), cites(5, 4)]);
    }
}
