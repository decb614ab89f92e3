//! Checks that each link in a Markdown page points to an existing file, directory or heading in the
//! repository.

use std::collections::{BTreeMap, BTreeSet};

use crate::Tree;

/// Reports broken links. External links are not checked.
pub fn broken(tree: &Tree) -> Vec<String> {
    let mut violations = Vec::new();
    for (page, text) in tree.files().filter(|(path, _)| path.ends_with(".md")) {
        for (number, line) in prose(text) {
            for link in links(line).iter().filter(|link| !link.contains(':')) {
                if let Err(reason) = check_link(tree, page, link) {
                    violations.push(format!("{page}:{number}: {link} {reason}"));
                }
            }
        }
    }
    violations
}

fn check_link(tree: &Tree, page: &str, link: &str) -> Result<(), &'static str> {
    let (file, heading) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { Some(page.to_owned()) } else { resolve(page, file) };
    let target = target.filter(|target| tree.contains(target)).ok_or("leads to no file")?;
    if heading.is_empty() || tree.text(&target).is_some_and(|text| anchors(text).contains(heading)) {
        Ok(())
    } else {
        Err("leads to no heading")
    }
}

/// Resolves a link on `page` to a path from the repository root. Returns `None` if it leaves the repository.
fn resolve(page: &str, file: &str) -> Option<String> {
    let mut parts: Vec<&str> = page.split('/').collect();
    parts.pop();
    for part in file.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()?),
            name => parts.push(name),
        }
    }
    Some(parts.join("/"))
}

/// Returns the lines outside fenced blocks, with their line numbers.
fn prose(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut is_fenced = false;
    (1..).zip(text.lines()).filter(move |(_, line)| {
        let is_fence = line.trim_start().starts_with("```");
        is_fenced ^= is_fence;
        !is_fenced && !is_fence
    })
}

/// Returns the link targets in a line, ignoring inline code.
fn links(line: &str) -> Vec<String> {
    let mut parts: Vec<&str> = line.split('`').collect();
    // With an odd number of backticks, a code span crosses lines, so it is unknown which parts are code.
    if parts.len() % 2 == 1 {
        parts = parts.into_iter().step_by(2).collect();
    }
    let text = parts.concat();
    text.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0.to_owned())).collect()
}

/// Returns the anchors of a page's headings. Duplicates are numbered, as on GitHub.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut slug_counts = BTreeMap::<String, usize>::new();
    let headings = prose(text).filter(|(_, line)| line.starts_with('#'));
    let unique_slugs = headings.map(|(_, heading)| {
        let slug = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        let name = slug.replace(|c: char| !c.is_alphanumeric() && !"-_".contains(c), "");
        match *slug_counts.entry(name.clone()).and_modify(|before| *before += 1).or_default() {
            0 => name,
            before => format!("{name}-{before}"),
        }
    });
    unique_slugs.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const OTHER: &str = "# Rule 1: `a`, b\n## Twice\n## Twice\n```sh\n# comment\n```";

    fn check(text: &str) -> Vec<String> {
        broken(&Tree::from_files(&[("docs/a.md", text), ("docs/design/b.md", OTHER), ("src/c.rs", "")]))
    }

    #[test]
    fn accepts_valid_links() {
        let text = "# Top\n[a](#top) [b](design/b.md#rule-1-a-b) [c](design/b.md#twice-1) [d](../src/)\n\
                    [`e`](../src/c.rs) [f](https://example.org/none) `g[0](none)`\n```js\nh[0](none)\n```";
        assert_eq!(check(text), Vec::<String>::new());
    }

    #[test]
    fn detects_broken_links() {
        for link in ["b.md", "../sr", "../../docs/a.md"] {
            assert_eq!(check(&format!("\n[`a`]({link})")), [format!("docs/a.md:2: {link} leads to no file")]);
        }
        for link in ["#none", "design/b.md#comment", "design/b.md#twice-2"] {
            assert_eq!(check(&format!("[a]({link})")), [format!("docs/a.md:1: {link} leads to no heading")]);
        }
    }
}
